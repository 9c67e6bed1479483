/** Advice that erases needs evidence, and is the smallest cure. The oracle checks each screen too. */
import { describe, expect, onTestFinished, test } from "vitest";
import type { KubernetesNode } from "../../../lib/clients/kubernetes/types.ts";
import type { Baseline } from "../../../lib/rollout/model/baseline.ts";
import type {
  EtcdSymptoms,
  MemberState,
  ObservedMember,
} from "../../../lib/rollout/observe/symptoms.ts";
import {
  findEtcdOutage,
  findStoppedMembers,
} from "../../../lib/rollout/plan/diagnosis/etcd-faults.ts";
import {
  adviseOnCorruption,
  adviseOnLockOut,
  adviseReplacement,
  adviseRestore,
  provesLoss,
} from "../../../lib/rollout/plan/diagnosis/lost-data.ts";
import type { Machine } from "../model/machine.ts";
import { Simulation } from "../simulation.ts";
import {
  converge,
  expectStopped,
  expectSuccess,
  rewriteService,
  smallCluster,
  statusText,
} from "../support/helpers.ts";
import { actionsOf } from "../support/stops.ts";

const drastic = /phoebe restore|remove-node|erases|etcd leave/;

function stopEtcd(sim: Simulation, cause: Machine["etcdDownCause"], ...hostnames: string[]) {
  for (const hostname of hostnames) {
    sim.machine(hostname).etcdDownCause = cause;
    sim.inject("etcdDown", hostname);
  }
}

describe.each([
  ["silent", /connection.*power.*medium/, (sim, node) => sim.inject("powerOff", node)],
  ["disk full", /Free some space/, (sim, node) => stopEtcd(sim, "diskFull", node)],
  ["disk error", /replace the disk/, (sim, node) => stopEtcd(sim, "diskError", node)],
  ["awaits time", /time server/, (sim, node) => stopEtcd(sim, "clock", node)],
  ["failed", /etcd's log/, (sim, node) => stopEtcd(sim, "other", node)],
] satisfies [keyof typeof provesLoss, RegExp, (sim: Simulation, node: string) => unknown][])(
  "the state %s",
  (state, cure, cause) => {
    async function clusterWith(controlPlane: number, affected: readonly string[]) {
      const sim = await Simulation.running({ controlPlane });
      for (const hostname of affected) cause(sim, hostname);
      sim.wait(300);
      return sim;
    }

    test.each([
      [1, ["c1"]],
      [3, ["c3"]],
      [3, ["c2", "c3"]],
    ])("gets mild advice among %i members, on %j", async (size, affected) => {
      const sim = await clusterWith(size, affected);
      for (const screen of [await statusText(sim), (await sim.reboot("c1")).error]) {
        expect(screen).toMatch(cure);
        expect(screen).not.toMatch(drastic);
      }
    });

    test("is noticed by the oracle if it counts as evidence", async () => {
      const sim = await clusterWith(3, ["c2", "c3"]);
      provesLoss[state] = true;
      onTestFinished(() => void Object.assign(provesLoss, { [state]: false }));
      await expect(sim.status()).rejects.toThrow(/^advice:/);
      sim.oracle.violations.length = 0;
      await expect(sim.reboot("c1")).rejects.toThrow(/^advice:/);
    });
  },
);

/** Builds the symptoms of the members c1, c2 and so on. */
const etcdWith = (hasLeader: boolean, ...states: MemberState[]): EtcdSymptoms => ({
  hasLeader,
  members: states.map((state, index) => ({
    hostname: `c${index + 1}`,
    address: `192.0.2.1${index + 1}`,
    state,
  })),
});

test.each<[MemberState[], boolean, boolean]>([
  [["damaged", "damaged", "leaderless"], false, true],
  // Members that are not declared may have the quorum.
  [["damaged", "damaged", "leaderless"], true, false],
  [["damaged", "leaderless"], false, true],
  [["damaged", "leaderless", "leaderless"], false, false],
  [["damaged", "damaged", "leaderless", "silent"], false, false],
])("the members %j, with a leader: %s, are to be restored: %s", (states, hasLeader, isAdvised) => {
  const remedies = adviseRestore(etcdWith(hasLeader, ...states), "first.db");
  expect(remedies.map(({ action }) => action)).toEqual(isAdvised ? ["restore"] : []);
});

test.each([true, false])(
  "a damaged member is to be replaced only if etcd has a leader: %s",
  (hasLeader) => {
    const etcd = etcdWith(hasLeader, "damaged", "no fault", "no fault");
    expect(adviseReplacement(etcd, etcd.members[0] as ObservedMember)).toHaveLength(
      hasLeader ? 1 : 0,
    );
  },
);

test.each<[MemberState[], boolean]>([
  [["damaged", "no fault"], true],
  [["damaged", "silent"], true],
  [["damaged", "silent", "silent"], false],
  [["blank", "blank", "no fault"], false],
])("the members %j, without a known leader, prove an outage: %s", (states, isOutage) => {
  expect(findEtcdOutage(etcdWith(false, ...states), "first.db") !== undefined).toBe(isOutage);
});

test.each(["disk error", "failed"] as const)(
  "the state %s leads to the guide for a lost node",
  (state) => {
    const [finding] = findStoppedMembers(etcdWith(true, state, "no fault", "no fault"), undefined);
    expect(finding?.remedies).toContainEqual({ action: "give-up", hostnames: ["c1"] });
  },
);

test("the status does not advise replacing a member that the rollout may have damaged", async () => {
  const sim = await Simulation.running();
  sim.stack.talosVersion = "v1.14.2";
  sim.after("upgrade c1", () => stopEtcd(sim, "damaged", "c1"));
  await sim.up();
  const status = await statusText(sim);
  expect(status).toContain("c1, where its data is damaged");
  expect(status).not.toMatch(drastic);
});

test("one of two members that have diverged is not rebuilt from the other", () => {
  const etcd = etcdWith(true, "no fault", "no fault");
  const members = etcd.members.map((member, index) => ({ ...member, hasDiverged: index === 0 }));
  expect(adviseOnCorruption({ ...etcd, members })).toEqual([{ action: "restore-over-quorum" }]);
});

test.each([
  ["w1", [{ action: "reset-at-console", hostnames: ["w1"] }]],
  ["w2", []],
  [undefined, []],
])(
  "only its own new config is a reason to reset w1. The baseline has: %s",
  (hostname, remedies) => {
    const node = { hostname: "w1", address: "192.0.2.21", role: "worker" } as const;
    const kubeNode = { record: { unverified: {} } } as KubernetesNode;
    const baseline = hostname
      ? ({ changes: [{ hostname, kind: "config" }] } as unknown as Baseline)
      : undefined;
    expect(adviseOnLockOut(node, kubeNode, baseline)).toEqual(remedies);
  },
);

test("a member that boots is never to be erased", async () => {
  const sim = await Simulation.running();
  sim.cluster.requestSeconds = 0.01;
  sim.powerCycle("c2");
  while (!sim.machine("c2").isHealthy) expect(await statusText(sim)).not.toMatch(drastic);
});

test("a member that fails its health check for a minute is not to be erased", async () => {
  const sim = await Simulation.running();
  rewriteService(sim.machine("c2"), "etcd", { healthy: false, failing: true, failingSeconds: 60 });
  expect(await statusText(sim)).not.toMatch(drastic);
});

test("a full disk beside a damaged member is freed first, and then one member is replaced", async () => {
  const sim = await Simulation.running();
  stopEtcd(sim, "damaged", "c1");
  stopEtcd(sim, "diskFull", "c2");
  sim.wait(300);
  expect(await statusText(sim)).not.toMatch(drastic);
  sim.cluster.setMachineFault("etcdDown", sim.machine("c2"), false);
  sim.wait(60);
  expect(await statusText(sim)).toContain("remove-node c1 --reset");
});

test("disks that are lost during a run lead to a restore in its last error", async () => {
  const sim = await Simulation.running({ workers: 1 });
  sim.stack.patch("needsReboot", "w1");
  sim.after("reboot w1", () => {
    for (const hostname of ["c1", "c2"]) sim.wipe(hostname);
  });
  expect((await sim.up()).remedies).toContainEqual(
    expect.objectContaining({ action: "restore", survivors: ["c3"] }),
  );
});

test.each([
  ["the only member", 1, "restore"],
  ["one member, while another is off", 3, "bring-back"],
])("a blank disk of %s is diagnosed in the last error", async (_, controlPlane, action) => {
  const sim = await Simulation.running({ controlPlane });
  sim.wipe("c1");
  if (controlPlane > 1) sim.inject("powerOff", "c2");
  sim.wait(300);
  await sim.preview();
  for (const run of [await sim.confirm(), await sim.up()]) {
    expect(actionsOf(run)).toContain(action);
    expect(run.error).not.toContain("generation");
  }
});

describe("the alarm CORRUPT", () => {
  async function alarmedCluster(controlPlane: number) {
    const sim = await Simulation.running({ controlPlane });
    Object.assign(sim.cluster, { alarm: "CORRUPT", alarmedMachine: sim.machine("c1") });
    return sim;
  }

  test("for one of three members is cured by rebuilding that member", async () => {
    expect((await (await alarmedCluster(3)).up()).remedies).toEqual([
      { action: "rebuild-member", address: "192.0.2.11", peerAddress: "192.0.2.12" },
    ]);
  });

  test("takes no member out while another is off", async () => {
    const sim = await alarmedCluster(3);
    sim.inject("powerOff", "c3");
    expect((await sim.up()).error).toMatch(/Repair c3 first/);
  });

  test("for the only member needs a restore", async () => {
    expect(actionsOf(await (await alarmedCluster(1)).up())).toEqual(["restore-over-quorum"]);
  });
});

test.each([
  ["a new config", true, "reboot w1", (sim: Simulation) => sim.stack.patch("needsReboot", "w1")],
  ["an upgrade", false, "upgrade w1", (sim: Simulation) => (sim.stack.talosVersion = "v1.14.2")],
])("a node that is silent since %s may be locked out: %s", async (_, isLockOut, call, edit) => {
  const sim = await smallCluster();
  edit(sim);
  sim.after(call, () => sim.inject("unreachable", "w1"));
  expect(actionsOf(await sim.up()).includes("reset-at-console")).toBe(isLockOut);
});

describe("turning on disk encryption for all nodes", () => {
  const encryption = {
    apiVersion: "v1alpha1",
    kind: "VolumeConfig",
    name: "EPHEMERAL",
    encryption: { provider: "luks2", keys: [{ slot: 0, nodeID: {} }] },
  };

  async function afterRefusal(controlPlane: number) {
    const sim = await Simulation.running({ controlPlane });
    sim.stack.patch(encryption);
    const message = /undo your edit.*one node at a time.*only control plane node/;
    expectStopped(await sim.up(), { check: "volume-format", message });
    sim.stack.revert(encryption);
    return sim;
  }

  test("works one node at a time, as the refusal says", async () => {
    const sim = await afterRefusal(3);
    for (const entry of [...sim.stack.nodes]) {
      await expectSuccess(sim, sim.removeNode(entry.hostname, "reset"));
      sim.stack.nodes.push({ ...entry, generation: 2, patches: [encryption] });
      await converge(sim);
    }
    expect(sim.cluster.members).toHaveLength(3);
  });

  test("works on the only node by a reset and a restore, as the guide says", async () => {
    const sim = await afterRefusal(1);
    await expectSuccess(sim, sim.reset());
    sim.stack.patch(encryption);
    await expectSuccess(sim, sim.restore());
    await converge(sim);
  });
});
