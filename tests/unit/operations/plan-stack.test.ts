import { afterEach, expect, test, vi } from "vitest";
import { planStack } from "../../../lib/operations/plan-stack.ts";
import { checkInlineCni, checkManagedCni } from "../../../lib/releases/cni-objects.ts";
import { planReleases } from "../../../lib/releases/plan.ts";
import { checkUnevaluated } from "../../../lib/releases/unevaluated.ts";
import { lostMemberFinder } from "../../../lib/rollout/gates/cni-update.ts";
import { refusal } from "../../../lib/rollout/model/finding.ts";
import { runningNodes } from "../../../lib/rollout/observe/running.ts";
import { observeRun } from "../../../lib/rollout/observe-run.ts";

vi.mock("../../../lib/clients/credentials.ts");
vi.mock("../../../lib/config/secrets/certificates.ts");
vi.mock("../../../lib/operations/running-schematics.ts");
vi.mock("../../../lib/releases/cni-objects.ts");
vi.mock("../../../lib/releases/connect.ts", () => ({ connectApps: () => ({}) }));
vi.mock("../../../lib/releases/plan.ts");
vi.mock("../../../lib/releases/unevaluated.ts", () => ({
  checkUnevaluated: vi.fn(async () => []),
}));
vi.mock("../../../lib/rollout/declare.ts");
vi.mock("../../../lib/rollout/gates/cni-update.ts");
vi.mock("../../../lib/rollout/observe-run.ts");
vi.mock("../../../lib/rollout/observe/running.ts");
vi.mock("../../../lib/rollout/plan/plan.ts");

const clock = { now: () => 0 };

afterEach(() => void vi.unstubAllEnvs());

// With Helm's `lookup`, a stranger's chart could print any Secret into the pull request's comment.
test.each([
  ["the preview of a pull request", false, "preview", "[]"],
  ["the owner's preview", true, "preview", undefined],
  ["the update after a merge", true, "up", "[]"],
] as const)(
  "in %s, a chart may read the cluster: %s",
  async (_, mayReadCluster, mode, allowedCommand) => {
    vi.stubEnv("PHOEBE_ALLOWED_SECRETS_COMMAND", allowedCommand);
    const observed = { nodes: new Map(), api: { state: "ready", address: "127.0.0.1" } };
    vi.mocked(observeRun).mockImplementation(
      async (_context, _declared, mode) =>
        ({ mode, observed, declared: { cluster: { allow: [] } }, allowedForRun: [] }) as never,
    );
    const stack = { releases: [], manifests: [], namespaces: [], allow: [] };

    await planStack({ kubernetes: () => undefined, clock } as never, stack as never, mode);
    expect(vi.mocked(planReleases).mock.lastCall?.[3]).toMatchObject({ mayReadCluster });
  },
);

test("the refusal of an app that cannot be evaluated is among the plan's sources", async () => {
  const observed = { nodes: new Map(), api: { state: "down" } };
  const declared = { cluster: { allow: [] } };
  vi.mocked(observeRun).mockResolvedValue({ observed, declared, allowedForRun: [] } as never);
  const refusals = [refusal("unevaluated-app", "its HelmRelease has moved")];
  vi.mocked(checkUnevaluated).mockResolvedValueOnce(refusals);
  const stack = { releases: [], manifests: [], namespaces: [], allow: [] };
  const { apps } = await planStack({ clock } as never, stack as never, "up");
  expect(apps.refusals).toEqual(refusals);
});

test("each check of a CNI's update can ask which members etcd has lost", async () => {
  const observed = { nodes: new Map(), api: { state: "ready", address: "127.0.0.1" } };
  vi.mocked(observeRun).mockResolvedValue({
    observed,
    declared: { cluster: { allow: [] } },
    allowedForRun: [],
  } as never);
  const edited = {
    node: { role: "controlplane", machineConfig: "b" },
    observedNode: { active: "a" },
  };
  vi.mocked(runningNodes).mockReturnValue([edited] as never);
  vi.mocked(planReleases).mockResolvedValue({ findings: [] } as never);
  vi.mocked(checkManagedCni).mockResolvedValue([]);
  vi.mocked(checkInlineCni).mockResolvedValue([]);
  const findLostMembers = async () => ["c5"];
  vi.mocked(lostMemberFinder).mockReturnValue(findLostMembers);
  const stack = { releases: [], manifests: [], namespaces: [], allow: [] };
  const api = { find: async () => undefined, get: async () => ({ items: [] }) };

  await planStack(
    { kubernetes: () => api, clock, clusterClock: clock } as never,
    stack as never,
    "up",
  );
  expect([
    vi.mocked(planReleases).mock.lastCall?.[3].findLostMembers,
    vi.mocked(checkManagedCni).mock.lastCall?.[2],
    vi.mocked(checkInlineCni).mock.lastCall?.[3],
  ]).toEqual([findLostMembers, findLostMembers, findLostMembers]);
});
