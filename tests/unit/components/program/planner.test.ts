import * as pulumi from "@pulumi/pulumi";
import { expect, onTestFinished, test, vi } from "vitest";
import { log, warned } from "../../../../components/program/log.ts";
import { createPlanner } from "../../../../components/program/planner.ts";
import { parseCluster } from "../../../../lib/config/cluster.ts";
import { type PlannedStack, planStack } from "../../../../lib/operations/plan-stack.ts";
import { resubmitSchematics } from "../../../../lib/operations/resubmit-schematics.ts";
import { checkRebuild, type Rebuild } from "../../../../lib/releases/rebuild/check.ts";
import { aboutNodes, refusal } from "../../../../lib/rollout/model/finding.ts";
import { defaultSettings } from "../../../support/project.ts";
import { planWith } from "../../rollout/plan/plans.ts";

vi.mock("../../../../components/program/binding.ts", () => ({
  bindUpdate: vi.fn(),
  limitsFrom: () => [],
}));
vi.mock("../../../../components/program/log.ts", { spy: true });
vi.mock("../../../../components/program/progress.ts");
vi.mock("../../../../components/program/protection.ts");
vi.mock("../../../../components/program/state.ts", () => ({
  readOwnState: async () => ({ stack: "test", resources: [] }),
}));
vi.mock("../../../../components/program/team.ts", () => ({
  startTeamChecks: () => async (planned: PlannedStack) => planned,
}));
vi.mock("../../../../lib/config/check-tools.ts", () => ({
  checkTools: vi.fn(),
  toolsToLoadStack: () => [],
}));
vi.mock("../../../../lib/config/load.ts", () => ({
  readStack: vi.fn(),
  openStack: async () => ({ nodes: [], warnings: [], secretValues: [] }),
}));
vi.mock("../../../../lib/operations/plan-stack.ts");
vi.mock("../../../../lib/operations/resubmit-schematics.ts", { spy: true });
vi.mock("../../../../lib/releases/rebuild/check.ts", { spy: true });

const plan = async () =>
  (await createPlanner(defaultSettings, parseCluster(defaultSettings), [], [])).plan({});

test.each(["preview", "up --skip-preview"])(
  "a refusal stops pulumi %s before it has a plan to create steps from",
  async (command) => {
    const mocks = { newResource: vi.fn(), call: vi.fn() };
    await pulumi.runtime.setMocks(mocks, "phoebe", "test", command === "preview");
    const refused = planWith({
      prevented: { refusals: [aboutNodes(["c1"], refusal("role", "it keeps its role"))] },
    });
    vi.mocked(planStack).mockResolvedValue({ plan: refused } as PlannedStack);

    await expect(plan()).rejects.toThrow("c1: it keeps its role");
  },
);

test("a preview warns of a Flux that fails, and succeeds", async () => {
  await pulumi.runtime.setMocks({ newResource: vi.fn(), call: vi.fn() }, "phoebe", "test", true);
  const object = { kind: "GitRepository", metadata: { namespace: "a", name: "b" } };
  const flux = { readiness: [{ object, state: "failing", condition: "Ready=False" }] };
  vi.mocked(planStack).mockResolvedValue({ plan: planWith({}), flux } as unknown as PlannedStack);
  await plan();
  expect(warned).toContain("Flux's GitRepository a/b is failing: Ready=False");
});

/** Plans a cluster for which the rebuild check would give a verdict. */
async function planWithVerdict(
  isNewCluster: boolean,
  verdict: Rebuild["verdict"],
  findings: Rebuild["findings"] = [],
) {
  await pulumi.runtime.setMocks({ newResource: vi.fn(), call: vi.fn() }, "phoebe", "test", false);
  const planned = { plan: planWith({ work: { isNewCluster } }), stack: { releases: [] } };
  vi.mocked(planStack).mockResolvedValue(planned as unknown as PlannedStack);
  vi.mocked(checkRebuild).mockReset().mockResolvedValue({ verdict, summary: "", findings });
  return plan();
}

test("a failed rebuild check stops a new cluster before it has a plan to install from", async () => {
  await expect(planWithVerdict(true, "fails")).rejects.toThrow("Rebuild check: fails");
});

test("an unchecked rebuild does not stop a new cluster", async () => {
  await expect(planWithVerdict(true, "unchecked")).resolves.toBeDefined();
});

test("a warning of the rebuild check is labelled only by Pulumi", async () => {
  await planWithVerdict(true, "passes", [{ severity: "warning", path: "apps/a", detail: "odd" }]);
  expect([...warned].at(-1)).toMatch(/^Rebuild check: passes.*\n {2}apps\/a: odd$/);
});

test("a note of the rebuild check is not a warning", async () => {
  await planWithVerdict(true, "passes", [{ severity: "note", path: "GitOps", detail: "next" }]);
  expect([...warned].join()).not.toContain("GitOps");
});

test.each([
  ["passes", 1],
  ["nodes-only", 0],
] as const)("the rebuild check's verdict %s is shown %i times", async (verdict, count) => {
  vi.mocked(log).mockClear();
  await planWithVerdict(true, verdict);
  const shown = vi.mocked(log).mock.calls.filter(([, text]) => text.includes("Rebuild check"));
  expect(shown).toHaveLength(count);
});

test("the plan of a running cluster renders no chart", async () => {
  await planWithVerdict(false, "fails");
  expect(checkRebuild).not.toHaveBeenCalled();
});

test("an invalid override stops the program while it loads the stack", async () => {
  vi.stubEnv("PHOEBE_ALLOW", "image-drift/w1");
  onTestFinished(() => void vi.unstubAllEnvs());
  const created = createPlanner(defaultSettings, parseCluster(defaultSettings), [], []);
  await expect(created).rejects.toThrow("check/image-drift/w1");
});

test.each([
  ["an update", 1, false],
  ["a preview", 0, true],
])("%s submits the schematics again %i times", async (_, times, isPreview) => {
  await pulumi.runtime.setMocks({ newResource: vi.fn(), call: vi.fn() }, "a", "test", isPreview);
  vi.mocked(planStack).mockResolvedValue({ plan: planWith({}) } as PlannedStack);
  vi.mocked(resubmitSchematics).mockClear();
  await plan();
  expect(resubmitSchematics).toHaveBeenCalledTimes(times);
});

test.each([
  ["a job keeps to", "ending.txt", false, [{ start: "0 2 * * 6" }]],
  ["a job that goes back a version ignores", "ending.txt", true, undefined],
  ["a person's run ignores", "", false, undefined],
])("%s the maintenance windows", async (_, ending, isDowngrade, windows) => {
  vi.stubEnv("PHOEBE_SAVE_ENDING", ending);
  onTestFinished(() => void vi.unstubAllEnvs());
  await pulumi.runtime.setMocks({ newResource: vi.fn(), call: vi.fn() }, "phoebe", "test", true);
  vi.mocked(planStack).mockResolvedValue({
    plan: planWith({
      work: { kubernetesUpgrade: { from: "a", to: "b", manifests: [], isDowngrade } },
    }),
    stack: { maintenance: { windows: [{ start: "0 2 * * 6" }] } },
    declared: { cluster: {} },
  } as unknown as PlannedStack);
  expect((await plan()).declared.cluster.windows).toEqual(windows);
});
