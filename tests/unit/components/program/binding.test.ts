/** A run with both `PHOEBE_PLAN` and a preview of its own is held to each of them. */
import { join } from "node:path";
import * as pulumi from "@pulumi/pulumi";
import { beforeEach, describe, expect, onTestFinished, test, vi } from "vitest";
import { limitsFrom, readConfirmedPreviews } from "../../../../components/program/binding.ts";
import type { OpenedStack } from "../../../../lib/config/load.ts";
import type { Binding } from "../../../../lib/operations/binding.ts";
import { takePreviewFile } from "../../../../lib/operations/preview-file.ts";
import type { Plan } from "../../../../lib/rollout/model/plan.ts";
import { type Limits, refuseExcess } from "../../../../lib/rollout/plan/limits.ts";
import { project } from "../../../project.ts";
import { planWith, upgrade } from "../../rollout/plan/plans.ts";

vi.mock("../../../../lib/operations/preview-file.ts");
vi.mock("../../../../lib/clients/pulumi-process.ts", () => ({ findPulumiProcess: () => ({}) }));
vi.mock("../../../../lib/operations/binding.ts", async (original) => ({
  ...(await original<object>()),
  digestInputs: () => ({ "node c1": "same" }),
}));

beforeEach(() =>
  pulumi.runtime.setMocks({ newResource: vi.fn(), call: vi.fn() }, "phoebe", "home"),
);

const limits: Limits = {
  nodes: { c1: "upgrade" },
  kubernetes: "control-plane",
  bootstraps: true,
  generations: {},
};
const allowing: Binding = { stack: "home", inputs: { "node c1": "same" }, limits };
const plan = planWith({
  actions: [{ ...upgrade, hostname: "c1", phase: "talos" }],
  kubernetesUpgrade: { from: "v1.36.0", to: "v1.36.1", manifests: [] },
  bootstrapsOn: "c1",
});

function limit(saved: Binding, own: Binding): Plan {
  const root = project({ "plan.json": JSON.stringify({ binding: saved }) });
  vi.stubEnv("PHOEBE_PLAN", join(root, "plan.json"));
  onTestFinished(() => void vi.unstubAllEnvs());
  vi.mocked(takePreviewFile).mockReturnValue({ binding: own, warned: [] });
  return refuseExcess(plan, limitsFrom(readConfirmedPreviews(), {} as OpenedStack));
}

test("a plan that both allow is unchanged", () => {
  expect(limit(allowing, allowing)).toEqual(plan);
});

describe.each([
  ["PHOEBE_PLAN", (strict: Binding) => limit(strict, allowing)],
  ["the run's own preview", (strict: Binding) => limit(allowing, strict)],
])("%s alone", (_, limitBy) => {
  const without = (less: Partial<Limits>) =>
    limitBy({ ...allowing, limits: { ...limits, ...less } });

  test.each<Limits["nodes"]>([{}, { c1: "reboot" }])("refuses an upgrade beyond %j", (nodes) => {
    expect(without({ nodes }).refusals[0]?.message).toContain("more than the preview showed");
  });

  test("refuses a Kubernetes upgrade", () => {
    expect(without({ kubernetes: "none" }).refusals[0]?.message).toContain("did not show");
  });

  test("prevents a bootstrap", () => {
    expect(without({ bootstraps: false }).bootstrapsOn).toBeUndefined();
  });

  test.each([{ inputs: { "node c1": "other" } }, { stack: "other" }])("refuses %j", (other) => {
    expect(() => limitBy({ ...allowing, ...other })).toThrow("Nothing was changed");
  });
});
