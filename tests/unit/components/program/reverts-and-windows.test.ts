/** Which restarts a job's revert takes past a closed maintenance window. */
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import * as pulumi from "@pulumi/pulumi";
import { expect, test, vi } from "vitest";
import { isJob } from "../../../../components/program/log.ts";
import { startTeamChecks } from "../../../../components/program/team.ts";
import { parseCluster } from "../../../../lib/config/cluster.ts";
import type { PlannedStack } from "../../../../lib/operations/plan-stack.ts";
import { type Applied, appliedRecord } from "../../../../lib/operations/team/applied.ts";
import type { Action, ShownChange } from "../../../../lib/rollout/model/plan.ts";
import type { Changes } from "../../../../lib/rollout/plan/changes.ts";
import { findWaiting } from "../../../../lib/rollout/plan/window.ts";
import { defaultSettings, git, project } from "../../../support/project.ts";
import { planWith } from "../../rollout/plan/plans.ts";

const world = vi.hoisted(() => ({ root: "", applied: undefined as Applied | undefined }));

vi.mock("../../../../components/program/log.ts");
vi.mock(import("../../../../lib/util/paths.ts"), async (importOriginal) => {
  const original = await importOriginal();
  return {
    ...original,
    get projectRoot() {
      return world.root || original.projectRoot;
    },
  };
});
vi.mock(import("../../../../lib/operations/team/state.ts"), async (importOriginal) => {
  const original = await importOriginal();
  const read = ({ type }: { type: string }) =>
    (type === appliedRecord.type ? world.applied : undefined) as never;
  return {
    ...original,
    stateReader: () => async (stack) => ({ stack, resources: [] }),
    recordsIn: () => ({ ...original.emptyState, read }),
  };
});

const [patch, manifest] = ["patches/global/a.yaml", "apps/web/manifests/a.yaml"];
const workload = "Deployment/web/app";
const edit = (...paths: [string, ShownChange["effect"]][]): Action => ({
  type: "config",
  mode: "live",
  tryFirst: false,
  changes: paths.map(([path, effect]) => ({ path, effect })),
  hostname: "w1",
  phase: "apply",
});

/** Returns a function that commits edits, and runs a job on them while no window is open. */
async function jobs() {
  const mocks = { newResource: vi.fn(), call: vi.fn() };
  await pulumi.runtime.setMocks(mocks, "phoebe", "test", false, "organization");
  vi.mocked(isJob).mockReturnValue(true);
  world.applied = undefined;
  world.root = project({
    "Pulumi.yaml": "name: phoebe\nruntime: nodejs\n",
    [patch]: "x: 1\nproxy: 1\n",
    [manifest]: "image: 1\nenv: 1\n",
  });
  git(world.root, "init");
  const cluster = parseCluster({ ...defaultSettings, patches: "patches", apps: "apps" });
  const run = async (files: Record<string, string>, actions: Action[], restarts: string[] = []) => {
    for (const [file, text] of Object.entries(files)) writeFileSync(join(world.root, file), text);
    git(world.root, "add", ".");
    git(world.root, "commit", "--allow-empty", "--message=Edit");
    const certs = { etcd: { key: "key" }, k8saggregator: { key: "key" } };
    const planned = await startTeamChecks(cluster)({
      plan: planWith({ work: { actions } }),
      stack: { ...cluster, maintenance: { windows: [] }, releases: [], bundle: { certs } },
      declared: { nodes: [], releases: [], cluster },
      observed: { nodes: new Map([["w1", { state: "configured" }]]), api: { state: "down" } },
      allowedForRun: [],
      closedWindow: { opensAt: 0, restartedObjects: restarts },
    } as unknown as PlannedStack);
    world.applied = planned.records?.applied;
    const isRevert = !planned.stack.maintenance;
    const closedWindow = { opensAt: 0, ...planned.closedWindow, isRevert };
    const waiting = findWaiting({ ...planned, closedWindow }, { actions } as unknown as Changes);
    return { isRevert, waiting: waiting?.objects ?? [] };
  };
  await run({}, [edit()]);
  return run;
}

const x = edit(["x", "now"]);

test("a new edit of a workload waits beside the revert of a patch", async () => {
  const run = await jobs();
  await run({ [patch]: "x: 2\nproxy: 1\n" }, [x]);
  const files = { [patch]: "x: 1\nproxy: 1\n", [manifest]: "image: 2\nenv: 1\n" };
  expect(await run(files, [x], [workload])).toEqual({ isRevert: true, waiting: [workload] });
});

test("a workload that is waiting keeps waiting when a patch is reverted", async () => {
  const run = await jobs();
  await run({ [patch]: "x: 2\nproxy: 1\n", [manifest]: "image: 2\nenv: 1\n" }, [x], [workload]);
  const { waiting } = await run({ [patch]: "x: 1\nproxy: 1\n" }, [x], [workload]);
  expect(waiting).toEqual([workload]);
});

test("a workload keeps waiting when only the second of its edits is reverted", async () => {
  const run = await jobs();
  await run({ [manifest]: "image: 2\nenv: 1\n" }, [], [workload]);
  await run({ [manifest]: "image: 2\nenv: 2\n" }, [], [workload]);
  const { waiting } = await run({ [manifest]: "image: 2\nenv: 1\n" }, [], [workload]);
  expect(waiting).toEqual([workload]);
});

test("the revert of a workload's edit does not wait, once a window has applied that edit", async () => {
  const run = await jobs();
  await run({ [manifest]: "image: 2\nenv: 1\n" }, [], [workload]);
  await run({}, []);
  expect((await run({ [manifest]: "image: 1\nenv: 1\n" }, [], [workload])).waiting).toEqual([]);
});

test("a waiting edit of Talos's manifests is not part of a revert", async () => {
  const run = await jobs();
  const both = edit(["x", "now"], ["proxy", "after-nodes"]);
  await run({ [patch]: "x: 2\nproxy: 2\n" }, [both]);
  expect((await run({ [patch]: "x: 1\nproxy: 2\n" }, [both])).isRevert).toBe(false);
});
