import { spawnSync } from "node:child_process";
import { expect, test, vi } from "vitest";
import { readApps } from "../../../../lib/config/apps/read.ts";
import { project } from "../../../support/project.ts";

vi.mock("node:child_process", { spy: true });

test("a build that times out is not blamed on a missing kubectl", () => {
  const root = project({
    "apps/web/manifests/kustomization.yaml": "{ namePrefix: a-, resources: [map.yaml] }",
    "apps/web/manifests/map.yaml": "{ apiVersion: v1, kind: ConfigMap, metadata: { name: map } }",
  });
  const error = Object.assign(new Error("spawnSync kubectl ETIMEDOUT"), { code: "ETIMEDOUT" });
  vi.mocked(spawnSync).mockReturnValue({ error } as never);
  expect(() => readApps(root, ["apps"])).toThrow("did not finish in two minutes");
});
