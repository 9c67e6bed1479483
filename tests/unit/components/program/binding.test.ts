/** A run with both `PHOEBE_PLAN` and a preview of its own is held to each of them. */
import { join } from "node:path";
import * as pulumi from "@pulumi/pulumi";
import { beforeEach, describe, expect, onTestFinished, test, vi } from "vitest";
import {
  bindProgramValues,
  limitsFrom,
  readConfirmedPreviews,
} from "../../../../components/program/binding.ts";
import type { OpenedStack } from "../../../../lib/config/load.ts";
import { type Binding, signPlan } from "../../../../lib/operations/binding.ts";
import { takePreviewFile } from "../../../../lib/operations/preview-file.ts";
import type { Work } from "../../../../lib/rollout/model/plan.ts";
import { findExcess, type Limits } from "../../../../lib/rollout/plan/limits.ts";
import { plan } from "../../../../lib/rollout/plan/plan.ts";
import { Simulation } from "../../../simulation/simulation.ts";
import { project } from "../../../support/project.ts";
import { sourcesOf, upgrade } from "../../rollout/plan/plans.ts";

vi.mock("../../../../lib/operations/preview-file.ts");
vi.mock("../../../../lib/clients/pulumi-process.ts", () => ({ findUserCommand: () => ({}) }));
vi.mock("../../../../lib/operations/binding.ts", async (original) => ({
  ...(await original<object>()),
  digestInputs: () => ({ "node c1": "same" }),
}));

beforeEach(() =>
  pulumi.runtime.setMocks({ newResource: vi.fn(), call: vi.fn() }, "phoebe", "home"),
);

const limits: Limits = {
  nodes: { c1: "upgrade" },
  formats: {},
  kubernetes: "control-plane",
  bootstraps: true,
  generations: {},
};
const allowing: Binding = { stack: "home", inputs: { "node c1": "same" }, limits };
const work: Pick<Work, "actions" | "kubernetesUpgrade"> = {
  actions: [{ ...upgrade, hostname: "c1", phase: "upgrade" }],
  kubernetesUpgrade: { from: "v1.36.0", to: "v1.36.1", manifests: [] },
};

const stackWithKey = (key: string) => ({ bundle: { certs: { os: { key } } } }) as OpenedStack;
const stack = stackWithKey("the CA's key");

const limit = (saved: Binding, own: Binding) =>
  limitByFile(signPlan({ work }, saved, stack.bundle), own);

function limitByFile(content: object, own = allowing): Limits[] {
  const root = project({ "plan.json": JSON.stringify(content, undefined, 2) });
  vi.stubEnv("PHOEBE_PLAN", join(root, "plan.json"));
  onTestFinished(() => void vi.unstubAllEnvs());
  vi.mocked(takePreviewFile).mockReturnValue({ binding: own, warned: [] });
  return limitsFrom(readConfirmedPreviews(), stack);
}

test("a plan that both allow is not refused", () => {
  expect(findExcess(work, limit(allowing, allowing))).toEqual([]);
});

describe("a saved plan that shows no action cannot permit one", () => {
  const idle = { work: { actions: [] } };
  const permitsNothing = { ...allowing, limits: { ...limits, nodes: {} } };

  test.each([
    ["with raised limits", { ...signPlan(idle, permitsNothing, stack.bundle), binding: allowing }],
    ["with its actions removed", { ...signPlan({ work }, allowing, stack.bundle), ...idle }],
    ["without a signature", { ...idle, binding: allowing }],
    ["signed with another key", signPlan(idle, allowing, stackWithKey("a guess").bundle)],
  ])("%s", (_, content) => {
    expect(() => limitByFile(content)).toThrow("plan.json was edited after the preview saved it");
  });
});

describe.each([
  ["PHOEBE_PLAN", (strict: Binding) => limit(strict, allowing)],
  ["the run's own preview", (strict: Binding) => limit(allowing, strict)],
])("%s alone", (_, limitBy) => {
  const without = (less: Partial<Limits>) =>
    limitBy({ ...allowing, limits: { ...limits, ...less } });

  test.each<Limits["nodes"]>([{}, { c1: "reboot" }])("refuses an upgrade beyond %j", (nodes) => {
    expect(findExcess(work, without({ nodes }))[0]?.message).toContain(
      "more than the preview showed",
    );
  });

  test("refuses a Kubernetes upgrade", () => {
    expect(findExcess(work, without({ kubernetes: "none" }))[0]?.message).toContain("did not show");
  });

  test("prevents a bootstrap", () => {
    const declared = new Simulation({ controlPlane: 1 }).stack.declare();
    const nodes = new Map([["c1", { state: "maintenance" } as const]]);
    const sources = sourcesOf(declared, { nodes, api: { state: "unknown", reason: "" } });
    const bootstrapsOn = (bootstraps: boolean) =>
      plan({ ...sources, confirmed: without({ bootstraps }) }).work.bootstrapsOn;
    expect([bootstrapsOn(true), bootstrapsOn(false)]).toEqual(["c1", undefined]);
  });

  test.each([{ inputs: { "node c1": "other" } }, { stack: "other" }])("refuses %j", (other) => {
    expect(() => limitBy({ ...allowing, ...other })).toThrow("Nothing was changed");
  });
});

describe("the values from the program", () => {
  const valuesOf = (addresses: Record<string, string>) => ({
    addresses: new Map(Object.entries(addresses)),
  });
  const inputs = bindProgramValues([], stack, valuesOf({ c1: "203.0.113.1" }));
  const previews = [{ name: "the preview", binding: { stack: "home", inputs, limits } }];
  const update = (addresses: Record<string, string>) => {
    limitsFrom(previews, stack);
    return bindProgramValues(previews, stack, valuesOf(addresses));
  };

  test("may be anything if the preview did not know them", () => {
    expect(() => update({ c1: "203.0.113.1", w1: "203.0.113.2" })).not.toThrow();
  });

  test("must be those with which the preview has planned", () => {
    expect(() => update({ c1: "203.0.113.9" })).toThrow("It affects the program's address of c1");
  });
});
