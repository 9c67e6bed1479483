/** A pod is up to date if its own controller says so. */
import { expect, test } from "vitest";
import { anyApiServer } from "../../../lib/rollout/observe/kubernetes.ts";
import { listWorkloadsIn } from "../../../lib/rollout/observe/release.ts";
import type { Simulation } from "../simulation.ts";
import { answerOf } from "../support/decisions.ts";
import { converge, smallCluster } from "../support/helpers.ts";
import { addReleases, declareChart } from "../support/releases.ts";

async function countOutdated(sim: Simulation, name: string) {
  const [workload] = await answerOf(sim, async (context) =>
    listWorkloadsIn(
      await anyApiServer(context),
      "apps",
      (each) => each.object.metadata.name === name,
    ),
  );
  return workload?.outdated.length;
}

test("the pods of an unchanged DaemonSet are up to date after the upgrade to 1.34", async () => {
  const sim = await smallCluster({ stack: { kubernetesVersion: "v1.33.1" } });
  const { agents } = addReleases(sim);
  const uids = () => sim.cluster.workloads.podsOf(agents).map(({ uid }) => uid);
  const before = uids();
  sim.stack.kubernetesVersion = "v1.34.1";
  await converge(sim);
  const revisions = sim.cluster.workloads.list("controllerrevisions");
  expect(revisions.filter(({ metadata }) => metadata.name.startsWith("cni-"))).toHaveLength(2);
  expect(await countOutdated(sim, "cni")).toBe(0);

  // An edit of the release that replaces no pod does not wait for new ones.
  Object.assign(sim.stack.releases[0] ?? {}, { edit: () => {} });
  await converge(sim);
  expect(uids()).toEqual(before);

  declareChart(sim, "cilium", "harmless");
  await converge(sim);
  expect(uids().filter((uid) => before.includes(uid))).toEqual([]);
});

test.each(["DaemonSet", "StatefulSet", "Deployment"])(
  "the old pod of a %s is outdated while an update is stuck, and up to date after the revert",
  async (kind) => {
    const sim = await smallCluster();
    const options = { replicas: 2, rolls: true, badVersion: 2 };
    const app = sim.cluster.workloads.add(kind, "shop", options);
    sim.wait(60);
    expect(await countOutdated(sim, "shop")).toBe(0);
    app.version = 2;
    sim.cluster.reconcile();
    sim.wait(60);
    expect(await countOutdated(sim, "shop")).toBe(1);
    app.version = 1;
    sim.cluster.reconcile();
    sim.wait(60);
    expect(await countOutdated(sim, "shop")).toBe(0);
  },
);

test("the pods of a paused Deployment are outdated once its template has changed", async () => {
  const sim = await smallCluster();
  const app = sim.cluster.workloads.add("Deployment", "shop", { replicas: 2, rolls: true });
  Object.assign(app, { isPaused: true, version: 2 });
  expect(await countOutdated(sim, "shop")).toBe(2);
});
