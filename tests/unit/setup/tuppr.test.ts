import { expect, test } from "vitest";
import { stringify } from "yaml";
import { importTuppr } from "../../../lib/setup/tuppr.ts";
import { project } from "../../support/project.ts";

const healthChecks = [{ apiVersion: "apps/v1", kind: "Deployment", expr: "true" }];
const maintenanceAt = (start: string) => ({
  windows: [{ start, duration: "3h", timezone: "UTC" }],
});
const maintenance = maintenanceAt("30 1 * * 6");
const upgrade = (spec: object) => ({
  apiVersion: "tuppr.home-operations.com/v1alpha1",
  kind: "TalosUpgrade",
  metadata: { name: "cluster" },
  spec,
});
const files = {
  "k/base/tuppr/talos.yaml": stringify(
    upgrade({ healthChecks, maintenance: maintenanceAt("0 0 * * *") }),
  ),
  "k/base/tuppr/kustomization.yaml": "resources: [talos.yaml]",
  "k/home/kustomization.yaml": "resources: [../base/tuppr]\npatches: [{ path: window.yaml }]",
  "k/home/window.yaml": stringify(upgrade({ maintenance })),
  "k/other/window.yaml": stringify(upgrade({ maintenance: maintenanceAt("0 5 * * 1") })),
};

test("an import from files takes the checks of a base, and the windows of the overlay", async () => {
  expect((await importTuppr(project(files), "home")).settings).toEqual({
    healthChecks,
    maintenance,
  });
});

test("the live object takes precedence, and each field that is left behind is named", async () => {
  const spec = {
    talos: { version: "v1.14.7" },
    maintenance,
    hooks: { pre: [{}] },
    policy: { force: true },
  };
  const { settings, notes } = await importTuppr(project(files), "home", [upgrade(spec)]);
  expect(settings).toEqual({ maintenance });
  expect(notes).toContainEqual({
    path: "TalosUpgrade cluster",
    detail: expect.stringContaining("spec.hooks.pre, spec.policy.force"),
  });
});

test("a key that only tuppr knows is left out, and its check and window stay", async () => {
  const sunday = maintenanceAt("0 2 * * 7");
  const spec = {
    healthChecks: [{ ...healthChecks[0], skipAfterPreHooks: true }],
    maintenance: { windows: [{ ...sunday.windows[0], name: "night" }] },
  };
  const { settings, notes } = await importTuppr(project({}), "home", [upgrade(spec)]);
  expect(settings).toEqual({ healthChecks, maintenance: sunday });
  expect(notes.at(-1)?.detail).toBe(
    "not imported: spec.healthChecks[0].skipAfterPreHooks, spec.maintenance.windows[0].name",
  );
});
