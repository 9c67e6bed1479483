/** Going back, and fixing, if a node's change breaks another node. */
import { describe, expect, test } from "vitest";
import { whileNodesDiffer } from "../../../lib/config/overrides.ts";
import {
  type CutOff,
  declareValue,
  hasBadValue,
  prepareCutOff,
} from "../generated/between-nodes.ts";
import type { Machine } from "../model/machine.ts";
import type { Simulation } from "../simulation.ts";
import {
  advisedSkips,
  converge,
  expectFailed,
  expectStopped,
  killUpAfter,
  rewriteApi,
  smallCluster,
} from "../support/helpers.ts";
import { recordUp } from "../support/record-up.ts";
import { pairsOf } from "../support/sample.ts";
import { defaultTimeouts, downgradesFrom } from "../support/stack.ts";
import { actionsOf, oneRunNamesOf } from "../support/stops.ts";

/** Makes a bad edit. By default, a firewall rule on w1 cuts w2 off from the DNS pods on w1. */
async function withBadEdit(fields: Partial<CutOff> = {}) {
  const story: CutOff = {
    controlPlane: 1,
    workers: 2,
    edit: "firewall",
    breaks: "dns",
    causes: "w1",
    victims: "w2",
    ...fields,
  };
  const sim = await prepareCutOff(story);
  const declare = (state: Parameters<typeof declareValue>[2]) => declareValue(sim, story, state);
  declare("bad");
  return { sim, declare };
}

async function afterStop(fields?: Partial<CutOff>) {
  const { sim, declare } = await withBadEdit(fields);
  const stop = await sim.up();
  expect(stop.outcome).toBe("failed");
  return { sim, declare, stop };
}

const withBadValue = ({ cluster }: Simulation) =>
  cluster.machines.filter(hasBadValue).map(({ hostname }) => hostname);

const jumboFrames = [
  { apiVersion: "v1alpha1", kind: "LinkConfig", name: "eth0", mtu: 9000 },
  { apiVersion: "v1alpha1", kind: "DHCPv4Config", name: "eth0" },
];
const pinnedReplicas = {
  replicas: 3,
  pinnedBy: "volume" as const,
  on: ["w1", "w2", "w3"],
  budget: { maxUnavailable: 1 },
};
const notReady = { breaks: "readiness", causes: "c1", victims: "w" } as const;
const withoutEtcd = {
  breaks: "etcd",
  controlPlane: 3,
  causes: "c1",
  victims: "c2",
  edit: "reboot",
  isLate: true,
} as const;

const stories: [string, Partial<CutOff>][] = [
  ["a firewall between workers", { breaks: "traffic" }],
  ["a firewall that only blocks their lookups", {}],
  ["a firewall with other values on each node", { variesByNode: true }],
  ["a firewall on the only edited node", { edited: "w1" }],
  ["an upgrade that separates workers", { edit: "upgrade" }],
  ["such an upgrade beside Longhorn", { edit: "upgrade", workers: 3, storage: "longhorn" }],
  ["an edit that makes unchanged nodes NotReady", { ...notReady, edit: "reboot" }],
  [
    "an edit after which a restarted kubelet is NotReady",
    { ...notReady, edit: "kubelet", isLate: true },
  ],
  [
    "an upgrade after which a rebooted node is NotReady",
    { ...notReady, edit: "upgrade", isLate: true },
  ],
  [
    "an upgrade after which a rebooted member cannot connect to etcd",
    { ...withoutEtcd, breaks: "etcd link", edit: "upgrade" },
  ],
];

test.each(pairsOf([["original"], ["fixed"]], stories))(
  "one run with the %s value ends %s",
  async (state, _, fields) => {
    const { sim, declare } = await afterStop(fields);
    await converge(sim, declare(state));
    expect(sim.cluster.baseline).toBeUndefined();
  },
);

describe("an undo", () => {
  test("leaves the victim unverified and cordoned until the cause has gone back", async () => {
    const { sim, declare } = await afterStop({ edit: "upgrade" });
    const states: unknown[] = [];
    for (const call of ["upgrade w1", "install c1"])
      sim.before(call, () => states.push([!!sim.recordOf("w2").unverified, sim.isCordoned("w2")]));
    await converge(sim, declare("original"));
    expect(states).toEqual([
      [true, true],
      [false, false],
    ]);
  });

  test.each<[string, (sim: Simulation) => unknown]>([
    ["patch", ({ stack }) => stack.patch("kubelet", "w2")],
    ["upgrade", ({ stack }) => Object.assign(stack, { talosVersion: "v1.14.3" })],
  ])("of only the bad edit works, while the victim keeps a harmless %s", async (_, edit) => {
    const { sim, declare } = await withBadEdit({ edited: "w1" });
    edit(sim);
    expect((await sim.up()).outcome).toBe("failed");
    await converge(sim, declare("original"));
  });

  test("uncordons the victim if a disruption budget needs its pod", async () => {
    const { sim, declare } = await withBadEdit({ edit: "upgrade", workers: 3 });
    sim.cluster.workloads.add("StatefulSet", "queue", pinnedReplicas);
    sim.wait(60);
    expectFailed(await sim.up(), ["verification-failed", { nodes: ["w2"] }]);
    await converge(sim, declare("original"));
  });

  test("never has more than two nodes cordoned", async () => {
    const { sim, declare } = await afterStop({ edit: "upgrade", workers: 4, victims: "w4" });
    sim.cluster.probePods.hasDns = () => false;
    const counts = new Set<number>();
    sim.onEveryCall(() =>
      counts.add(sim.stack.nodes.filter((each) => sim.isCordoned(each.hostname)).length),
    );
    await sim.up(declare("original"));
    expect([Math.max(...counts), withBadValue(sim)]).toEqual([2, []]);
  });

  test("removes a harmful rule before the drain that a harmless MTU needs", async () => {
    const { sim, declare } = await withBadEdit({ workers: 3, causes: "none" });
    sim.cluster.workloads.add("StatefulSet", "queue", {
      ...pinnedReplicas,
      failsOn: ({ hostname }) => hostname === "w2" && hasBadValue(sim.machine("w1")),
    });
    sim.wait(60);
    for (const patch of jumboFrames) sim.stack.patch(patch, "w1");
    expectFailed(await sim.up(), ["halted", "apps/queue"]);
    await converge(sim, declare("original"));
  });

  test("that cuts off a rebooted node stops there, if the network has worked until then", async () => {
    const { sim, declare } = await withBadEdit({ edit: "upgrade", workers: 3, causes: "none" });
    await killUpAfter(sim, "drain w3");
    const {
      scheduler: { now },
      probePods,
    } = sim.cluster;
    probePods.isCutOff = ({ bootedAt }) => bootedAt > now;
    expectFailed(await sim.up(declare("original")), [
      "verification-failed",
      { override: whileNodesDiffer },
    ]);
    expect(withBadValue(sim)).toEqual(["c1", "w1"]);
  });

  test("says so if the cause may be on a paused node", async () => {
    const { sim, declare } = await afterStop();
    sim.stack.node("w1").paused = true;
    const advice = { action: "unpause", hostnames: ["w1"] } as const;
    expectFailed(await sim.up(declare("original")), ["verification-failed", { advice }]);
  });

  test("resumes if it is killed while a verdict is postponed", async () => {
    const { sim, declare } = await afterStop();
    declare("original");
    await killUpAfter(sim, "applyConfig w1 try");
    expect((await recordUp(sim)).summary).toContain("3 of 3 nodes done");
    expect(sim.differences()).toEqual([]);
  });

  test.each<[string, (sim: Simulation) => unknown]>([
    ["DNS is down", ({ cluster }) => Object.assign(cluster.probePods, { hasDns: () => false })],
    ["the victim's kubelet is down", (sim) => sim.inject("kubeletDown", "w2")],
    ["the victim is off", (sim) => sim.inject("powerOff", "w2")],
    ["an unchanged worker is off", (sim) => sim.inject("powerOff", "w3")],
    [
      "a worker fails meanwhile",
      (sim) => sim.after("applyConfig w1", () => sim.inject("kubeletDown", "w3")),
    ],
  ])("reaches every node if %s, then fails, and is not advised again", async (_, inject) => {
    const { sim, declare } = await afterStop({ workers: 3 });
    inject(sim);
    sim.wait(120);
    const run = await sim.up(declare("original"));
    expect([run.outcome, withBadValue(sim)]).toEqual(["failed", []]);
    expect(actionsOf(run), run.error).not.toContain("go-back");
  });

  test("that breaks a node itself reaches no other node, however often it runs", async () => {
    const sim = await smallCluster({ workers: 3 });
    sim.stack.talosVersion = "v1.14.2";
    await killUpAfter(sim, "drain w3");
    sim.stack.talosVersion = "v1.14.1";
    const allow = downgradesFrom(["v1.14.2"]);
    sim.after("upgrade w2", () => sim.inject("kubeletDown", "w2"));
    expectFailed(await sim.up({ allow }), ["verification-failed", { nodes: ["w2"] }]);
    expectStopped(await sim.up({ allow }), ["verification-failed", { nodes: ["w2"] }]);
  });

  test("says that etcd's quorum blocks it, and the printed override works", async () => {
    const { sim, declare } = await afterStop(withoutEtcd);
    const run = await sim.up(declare("original"));
    expectStopped(run, ["etcd-member-unhealthy", { advice: { action: "edit-on-node" } }]);
    expect(run.error).toContain("This blocks the way back: your edit has not been undone on c1.");
    expect(actionsOf(run)).not.toContain("go-back");
    await converge(sim, { allow: advisedSkips(run) });
  });

  test("reaches a version of Kubernetes that keeps restarted kubelets out", async () => {
    const sim = await smallCluster({ workers: 2 });
    sim.cluster.partitions.add({
      breaks: "readiness",
      isLate: true,
      cutsOff: ({ active }) => active?.controlPlaneVersion === "v1.35.2",
    });
    sim.stack.kubernetesVersion = "v1.35.2";
    expectFailed(await sim.up(), ["rollback-failed", { nodes: ["w1"] }]);
    sim.stack.kubernetesVersion = "v1.35.1";
    await converge(sim, { allow: downgradesFrom(["v1.35.2"]) });
  });

  test("reboots each node that keeps an MTU, although the first still fails afterwards", async () => {
    const sim = await smallCluster({ workers: 2 });
    sim.cluster.partitions.dnsHost = sim.machine("w1");
    sim.cluster.partitions.add({
      breaks: "dns",
      cutsOff: ({ mtu }, victim) => mtu > 1500 && !victim.isControlPlane,
    });
    for (const patch of jumboFrames) sim.stack.patch(patch, "w1", "w2");
    expectFailed(await sim.up(), ["rollback-failed", { nodes: ["w2"] }]);
    for (const patch of jumboFrames) sim.stack.revert(patch);
    await converge(sim);
  });
});

describe("a rollback that does not help", () => {
  test.each<[string, Partial<CutOff>]>([
    ["a probe", {}],
    ["readiness", { ...notReady, edit: "kubelet", isLate: true }],
    ["etcd", withoutEtcd],
  ])(
    "against a loss of %s points to the other nodes after about two minutes",
    async (_, fields) => {
      const { sim, stop } = await afterStop({ ...fields, stack: defaultTimeouts });
      expectFailed(stop, ["rollback-failed"]);
      expect(stop.error).toContain("The cause may be on any changed node, so also check c1");
      expect(actionsOf(stop)[0]).toBe("go-back");
      const { history, scheduler } = sim.cluster;
      const { at = 0 } = history.find(({ text }) => text.endsWith("rolling back")) ?? {};
      expect(scheduler.now - at).toBeLessThan(160);
    },
  );

  test.each(["bad", "still bad"] as const)(
    "keeps a %s value from the unchanged nodes",
    async (state) => {
      const { sim, declare } = await afterStop({ workers: 3 });
      expect((await sim.up(declare(state))).outcome).toBe("failed");
      expect(withBadValue(sim)).not.toContain("w3");
      await converge(sim, declare("original"));
    },
  );
});

test("a fix reaches the cause, although the run was killed before it could halt", async () => {
  const { sim, declare } = await withBadEdit();
  sim.after("applyConfig w2 try", () => sim.later(40, () => sim.kill()));
  await sim.up();
  await converge(sim, declare("fixed"));
});

test("a node that the rollout has cut off does not get the same edit as its repair", async () => {
  const { sim } = await withBadEdit({
    ...notReady,
    controlPlane: 3,
    stack: { minReadySeconds: 60 },
  });
  await sim.up();
  const run = await sim.up();
  expectStopped(run, ["halted", "w1: its Node is NotReady"]);
  expect(actionsOf(run)).toEqual(["go-back", "fix", "allow"]);
  expect(withBadValue(sim)).toEqual(["c1"]);
});

test("a rollout ends by probing the unchanged nodes, and the status then reports the halt", async () => {
  const { sim, stop } = await afterStop({ edited: "w1" });
  expectFailed(stop, ["halted", "w2: a new pod on it cannot resolve names"]);
  expect(await sim.status()).toMatchObject({ verdict: "different", rollout: "halted" });
});

test("the last probes only warn if an unchanged node has lost its registry", async () => {
  const sim = await smallCluster();
  sim.stack.patch("kubelet", "w1");
  sim.after("applyConfig w1", () => sim.inject("pullFails", "c1"));
  expect((await converge(sim)).log.join("\n")).toMatch(/after this rollout: c1: .*pull/);
});

test("the last probes try a slow test pod again, instead of warning of it", async () => {
  const sim = await smallCluster();
  sim.stack.node("w1").talosVersion = "v1.14.2";
  // The upgrade's last write comes after w1 has passed its own probes.
  const { scheduler } = sim.cluster;
  let slowUntil = 0;
  sim.after("applyConfig w1 no-reboot", () => {
    slowUntil = scheduler.now + 80;
  });
  // Only the pods that connect to the outside are slow.
  rewriteApi(/\/pods\/phoebe-probe-\d+$/, (pod) => {
    const isEgress = pod.spec?.containers[0].command?.includes("registry.k8s.io");
    return isEgress && scheduler.now < slowUntil ? { ...pod, status: {} } : pod;
  });
  expect((await converge(sim)).log.join("\n")).not.toContain("after this rollout");
});

test("the last probes leave out a node whose failure the user has accepted", async () => {
  const sim = await smallCluster({ workers: 3 });
  sim.stack.patch("kubelet", "w1", "w2");
  sim.after("applyConfig w1", () => sim.inject("kubeletDown", "w3"));
  await converge(sim, { allow: advisedSkips(await sim.up()) });
});

describe("the override for nodes that differ", () => {
  const everywhere = {
    controlPlane: 3,
    breaks: "traffic",
    causes: "",
    victims: "",
    dnsHost: "w2",
  } as const;

  test.each(["firewall", "upgrade"] as const)("completes a correct %s in one run", async (edit) => {
    const { sim, stop } = await afterStop({ ...everywhere, edit, onlyWhileDifferent: true });
    expect(oneRunNamesOf(stop)).toContain(whileNodesDiffer);
    await converge(sim, { allow: [whileNodesDiffer] });
  });

  test("does not let a wrong edit succeed, and leaves the way back open", async () => {
    const { sim, declare } = await withBadEdit(everywhere);
    expectFailed(await sim.up({ allow: [whileNodesDiffer] }), ["halted", "cannot resolve names"]);
    await converge(sim, declare("original"));
  });

  test("is not needed to go back", async () => {
    const { sim, declare } = await withBadEdit({ ...everywhere, onlyWhileDifferent: true });
    sim.after("applyConfig w2 try", () => sim.later(30, () => sim.kill()));
    await sim.up({ allow: [whileNodesDiffer] });
    await converge(sim, declare("original"));
  });

  test("is not offered at the last node", async () => {
    expect(oneRunNamesOf((await afterStop()).stop)).not.toContain(whileNodesDiffer);
  });
});

test("an undo stops at its first node if the old firewall has become harmful", async () => {
  const sim = await smallCluster({ workers: 3 });
  const isOld = ({ active }: Machine) => !active?.text.includes("10250");
  let isDown = false;
  sim.cluster.workloads.add("Deployment", "unrelated", { failsOn: () => isDown });
  sim.stack.patch("network");
  sim.after("applyConfig w3", () => (isDown = true));
  expectFailed(await sim.up(), ["halted", "unrelated"]);

  sim.cluster.probePods.isCutOff = isOld;
  sim.stack.revert("network");
  expectFailed(await sim.up(), ["rolled-back", "cannot reach a new pod"]);
  expect(sim.cluster.machines.filter(isOld)).toEqual([]);
});
