import { symlinkSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { project } from "../../../support/project.ts";
import {
  app,
  fluxKustomization,
  fluxProject,
  readEvaluatedApps,
} from "../../../unit/config/apps/flux/fixtures.ts";

test("a Flux Kustomization's build is confined too", () => {
  const root = fluxProject({
    "talos/apps/tools/greeter/release.yaml": `helmRelease: ../${app}/helmrelease.yaml`,
    "cluster/sync.yaml": fluxKustomization({ components: ["link"] }),
  });
  symlinkSync(project({ "kustomization.yaml": "kind: Component" }), join(root, "..", app, "link"));
  expect(() => readEvaluatedApps(root)).toThrow("link leads outside the git repository");
});
