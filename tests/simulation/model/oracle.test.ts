/** The oracle's rules for halts, names and the lease, tried on a client that passes no gate. */

import { describe, expect, test } from "vitest";
import { withLeaseIfAvailable } from "../../../lib/rollout/gates/lease.ts";
import type { Context, Overrides } from "../../../lib/rollout/model/context.ts";
import type { NodeSpec } from "../../../lib/rollout/model/declared.ts";
import { assertSurvivesPowerCut } from "../generated/power-cut.ts";
import type { Simulation } from "../simulation.ts";
import { smallCluster } from "../support/helpers.ts";
import { byName, on, userVolume, wholeDisk } from "../support/volumes.ts";

const violation = /^baseline: w2 .* agent on w1 is broken/;

/** Runs `work` with the lease, and without any other check. */
function runUnchecked(sim: Simulation, work: (context: Context) => Promise<void>) {
  return sim.command((context) => withLeaseIfAvailable(context, "a test", () => work(context)));
}

/** Gives a node its declared config. */
function applyUnchecked(sim: Simulation, hostname: string, exported: Partial<Overrides> = {}) {
  const node = sim.stack.declare().nodes.find((each) => each.hostname === hostname);
  if (!node) throw new Error(`${hostname} is not declared`);
  sim.user.exported = exported;
  return runUnchecked(sim, async ({ talos }) => {
    await talos.applyConfig(node.address, node.machineConfig, { mode: "no-reboot" });
  });
}

/** A rollout has given w2 a label, and then broken the agent's pod on w1. */
async function withRegression(prepare?: (sim: Simulation) => void) {
  const sim = await smallCluster({ workers: 3 });
  prepare?.(sim);
  sim.stack.patch("label", "w2");
  await applyUnchecked(sim, "w2");
  sim.stack.patch("breakPodsLive", "w1");
  await applyUnchecked(sim, "w1");
  sim.wait(60);
  sim.stack.patch("sysctl", "w2");
  return sim;
}

test("an unrelated edit of a changed node is a violation", async () => {
  await expect(applyUnchecked(await withRegression(), "w2")).rejects.toThrow(violation);
});

test("a new setting for the damaged node is none", async () => {
  const sim = await withRegression();
  sim.stack.patch("sysctl", "w1");
  expect((await applyUnchecked(sim, "w1")).changes).toHaveLength(1);
});

test("pausing the damaged node does not excuse a change of another node", async () => {
  const sim = await withRegression();
  sim.stack.node("w1").paused = true;
  await expect(applyUnchecked(sim, "w2")).rejects.toThrow(violation);
});

test("a drain during a regression is a violation", async () => {
  const sim = await withRegression();
  const { address } = sim.machine("c1");
  const drain = runUnchecked(sim, ({ kubernetes }) => kubernetes(address).drain("w2", 60));
  await expect(drain).rejects.toThrow(violation);
});

test("an older fault of another node does not excuse it", async () => {
  const sim = await withRegression((each) => each.inject("kubeletDown", "w3"));
  await expect(applyUnchecked(sim, "w2")).rejects.toThrow(violation);
});

test("an hour without a change does not excuse it", async () => {
  const sim = await withRegression();
  sim.wait(7200);
  await expect(applyUnchecked(sim, "w2")).rejects.toThrow(violation);
});

test("an update of the broken workload does not excuse it", async () => {
  const sim = await withRegression();
  for (const app of sim.cluster.workloads.daemonSets) app.version++;
  sim.wait(60);
  await expect(applyUnchecked(sim, "w2")).rejects.toThrow(violation);
});

test("a pod that its own update has broken is no regression", async () => {
  const sim = await smallCluster({ workers: 2 });
  const csi = sim.cluster.workloads.add("DaemonSet", "csi", { badVersion: 2 });
  sim.wait(60);
  sim.stack.patch("label");
  await applyUnchecked(sim, "w1");
  csi.version = 2;
  sim.wait(60);
  expect(sim.cluster.workloads.readyCountOf(csi)).toBe(0);
  expect((await applyUnchecked(sim, "w2")).changes).toHaveLength(1);
});

test("accepting another regression does not excuse it", async () => {
  const sim = await withRegression();
  const run = applyUnchecked(sim, "w2", { allow: ["daemonset/apps/cni"] });
  await expect(run).rejects.toThrow(violation);
});

test("accepting that regression excuses it", async () => {
  const allow = ["daemonset/apps/agent"];
  const run = await applyUnchecked(await withRegression(), "w2", { allow });
  expect(run.changes).toHaveLength(1);
});

test("a change that gives one setting back is none", async () => {
  const sim = await withRegression();
  sim.stack.revert("label");
  expect((await applyUnchecked(sim, "w2")).changes).toHaveLength(1);
});

test("the repair of a broken node is none", async () => {
  const sim = await withRegression();
  sim.inject("kubeletDown", "w2");
  expect((await applyUnchecked(sim, "w2")).changes).toHaveLength(1);
});

test("a fault that the rollout has not caused is a regression too", async () => {
  const sim = await smallCluster({ workers: 2 });
  sim.stack.patch("label");
  await applyUnchecked(sim, "w1");
  sim.inject("kubeletDown", "c1");
  sim.wait(60);
  await expect(applyUnchecked(sim, "w2")).rejects.toThrow(/^baseline: w2 .* kubelet of c1/);
});

test("a name for one pod does not excuse a second", async () => {
  const sim = await withRegression();
  sim.stack.patch("breakPodsLive", "w3");
  const allow = ["daemonset/apps/agent=1"];
  await applyUnchecked(sim, "w3", { allow });
  sim.wait(60);
  await expect(applyUnchecked(sim, "w2", { allow })).rejects.toThrow(violation);
});

describe("deleting a pod", () => {
  async function deleteUnchecked(kind: string, allow: string[]) {
    const sim = await smallCluster({ stack: { allow } });
    const { workloads } = sim.cluster;
    const budget = kind === "Pod" ? undefined : { minAvailable: 1 };
    const [pod] = workloads.podsOf(workloads.add(kind, "plex", { on: ["w1"], budget }));
    sim.cordonByHand("w1");
    const path = `/api/v1/namespaces/apps/pods/${pod?.name}`;
    const { address } = sim.machine("c1");
    return runUnchecked(sim, ({ kubernetes }) =>
      kubernetes(address).request(path, { method: "DELETE" }),
    );
  }

  test.each([
    ["Pod", "pod/apps/plex", "pod/apps/other"],
    ["Deployment", "pdb/apps/plex", "deployment/apps/plex=1"],
  ])("of a %s needs the name %s, and not %s", async (kind, name, other) => {
    expect((await deleteUnchecked(kind, [name])).changes).toEqual(["delete plex"]);
    await expect(deleteUnchecked(kind, [other])).rejects.toThrow(/^consent: the pod plex/);
  });
});

describe("a drain while a Ceph pool is undersized", () => {
  async function drainUnchecked(size: number, prepare?: (sim: Simulation) => void) {
    const allow = [`ceph/storage/rook-ceph/PG_DEGRADED=${size}`];
    const sim = await smallCluster({ workers: 2, storage: "ceph", stack: { allow } });
    sim.cluster.storage.undersized.pgs = 32;
    prepare?.(sim);
    sim.wait(600);
    const { address } = sim.machine("c1");
    return runUnchecked(sim, ({ kubernetes }) => kubernetes(address).drain("w2", 60));
  }

  test("is excused by the pool's name", async () => {
    expect((await drainUnchecked(32)).changes).toEqual(["drain w2"]);
  });

  test.each<[string, number, ((sim: Simulation) => void)?]>([
    ["a smaller name", 31],
    ["the pool's name if an OSD is lost", 32, (sim) => sim.inject("replicaFailed", "w1")],
    [
      "any name during a recovery",
      999,
      (sim) => {
        sim.cluster.storage.rebuildSeconds = 3000;
        sim.powerCycle("w1");
      },
    ],
  ])("is not excused by %s", async (_, size, prepare) => {
    await expect(drainUnchecked(size, prepare)).rejects.toThrow(/^storage: w2/);
  });
});

test.each<[string, (context: Context, sim: Simulation) => Promise<void>]>([
  ["a drain", ({ kubernetes }, sim) => kubernetes(sim.machine("c1").address).drain("w1", 60)],
  ["a worker's reboot", ({ talos }, sim) => talos.reboot(sim.machine("w1").address)],
  [
    "a worker's live edit",
    async ({ talos }, sim) => {
      sim.stack.patch("label", "w1");
      const [, { address, machineConfig }] = sim.stack.declare().nodes as [NodeSpec, NodeSpec];
      await talos.applyConfig(address, machineConfig, { mode: "no-reboot" });
    },
  ],
])("%s without the lease is a violation", async (_, change) => {
  const sim = await smallCluster();
  await expect(sim.command((context) => change(context, sim))).rejects.toThrow(/^lease:/);
});

test("a volume on a disk that no plan has named is a violation", async () => {
  const sim = await smallCluster();
  sim.stack.patch("volume", "w1");
  await expect(applyUnchecked(sim, "w1")).rejects.toThrow(/^plan: Talos writes u-data to .dev.sdb/);
});

test("overwriting a disk with an MBR is a violation, even if the disk may be used", async () => {
  const sim = await smallCluster();
  sim.machine("w1").disks.add("sdc", { holds: "mbr" });
  sim.stack.patch(userVolume("data", on(byName("sdc"))), "w1");
  const allow = ["check/volume-disk/w1"];
  await expect(applyUnchecked(sim, "w1", { allow })).rejects.toThrow(/^data: u-data overwrites/);
});

test.each([
  ["a kubelet", { machine: { sysctls: { "kernel.panic": "0" } } }, /^power cut: w1 is not back/],
  ["a volume", userVolume("data", wholeDisk(byName("sdb"))), /^power cut: u-data of w1/],
])("the power cut finds an edit after which %s fails to start", async (_, patch, expected) => {
  const sim = await smallCluster({ patches: ["volume"] });
  sim.drift("w1", patch);
  sim.wait(60);
  expect(() => assertSurvivesPowerCut(sim)).toThrow(expected);
});
