/** A stack that shares the patches of this repository's stack `lab`, which has never run. */
import * as pulumi from "@pulumi/pulumi";
import { expect, test, vi } from "vitest";
import { startTeamChecks } from "../../../../components/program/team.ts";
import { findUserCommand, type ProcessInfo } from "../../../../lib/clients/pulumi-process.ts";
import { parseCluster } from "../../../../lib/config/cluster.ts";
import type { PlannedStack } from "../../../../lib/operations/plan-stack.ts";
import { defaultSettings } from "../../../support/project.ts";
import { planWith, upgrade } from "../../rollout/plan/plans.ts";

vi.mock("../../../../components/program/log.ts");
vi.mock("../../../../lib/clients/pulumi-process.ts");
vi.mock(import("../../../../lib/operations/team/state.ts"), async (importOriginal) => {
  const original = await importOriginal();
  return { ...original, stateReader: () => async (stack) => ({ stack, resources: [] }) };
});

test.each([
  ["pulumi up is refused", "up", [], [{ check: "follows" }], "lab"],
  ["pulumi up goes on with the override", "up", ["check/follows"], [], "lab"],
  ["pulumi preview succeeds", "preview", [], [], "lab"],
  ["its unreadable files give a refusal", "up", [], [{ check: "follows" }], "missing"],
  ["its unreadable files leave the override", "up", ["check/follows"], [], "missing"],
])("before the leader has run, %s", async (_, subcommand, allowedForRun, refusals, follows) => {
  await pulumi.runtime.setMocks(
    { newResource: vi.fn(), call: vi.fn() },
    "phoebe",
    "test",
    true,
    "ada",
  );
  vi.mocked(findUserCommand).mockReturnValue({ subcommand } as ProcessInfo);
  const cluster = parseCluster({
    ...defaultSettings,
    patches: "stacks/lab/patches",
    follows,
  });
  const { plan } = await startTeamChecks(cluster)({
    plan: planWith({ work: { actions: [{ ...upgrade, hostname: "c1", phase: "upgrade" }] } }),
    stack: {
      ...cluster,
      releases: [],
      bundle: { certs: { etcd: { key: "key" }, k8saggregator: { key: "key" } } },
    },
    declared: { nodes: [], cluster },
    observed: { nodes: new Map() },
    allowedForRun,
  } as unknown as PlannedStack);
  expect(plan.prevented.refusals).toMatchObject(refusals);
});
