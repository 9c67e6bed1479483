/** The status of a stack that follows this repository's stack `lab`, which has never run. */
import { expect, test, vi } from "vitest";
import { withTeamRefusals } from "../../../cli/status/team.ts";
import { exportState } from "../../../lib/config/resolve-settings.ts";
import type { PlannedStack } from "../../../lib/operations/plan-stack.ts";
import type { ClusterStatus } from "../../../lib/operations/status.ts";
import { defaultSettings } from "../../support/project.ts";
import { planWith, upgrade } from "../rollout/plan/plans.ts";

vi.mock(import("../../../lib/config/resolve-settings.ts"), async (importOriginal) => {
  const original = await importOriginal();
  const readSettingsOffline = (file: string) =>
    file === "Pulumi.production.yaml"
      ? { settings: { ...defaultSettings, patches: "stacks/lab/patches", follows: "lab" } }
      : original.readSettingsOffline(file);
  return { ...original, readSettingsOffline, exportState: vi.fn() };
});

function read() {
  const plan = planWith({ work: { actions: [{ ...upgrade, hostname: "c1", phase: "upgrade" }] } });
  const certs = { etcd: { key: "key" }, k8saggregator: { key: "key" } };
  const planned = {
    plan,
    stack: { ...defaultSettings, releases: [], bundle: { certs } },
    declared: { nodes: [], cluster: { allow: [] } },
    observed: { nodes: new Map() },
    allowedForRun: [],
  } as unknown as PlannedStack;
  const status = { plan, problems: [] } as unknown as ClusterStatus;
  return withTeamRefusals(status, "production", planned, []);
}

test("the status has the refusal that a run would get", async () => {
  vi.mocked(exportState).mockResolvedValue({ stack: "lab", resources: [] });
  expect((await read()).plan.prevented.refusals).toMatchObject([{ check: "follows" }]);
});

test("without a backend, the status says what it does not know", async () => {
  vi.mocked(exportState).mockRejectedValue(new Error("not logged in"));
  const { plan, problems } = await read();
  expect(plan.prevented.refusals).toEqual([]);
  expect(problems).toEqual([expect.stringMatching(/not known whether.*not logged in/)]);
});
