/** Tests when a change leaves gates out: on a NotReady node, and without the Kubernetes API. */
import { describe, expect, test } from "vitest";
import { readFacts, selectGates } from "../../../lib/rollout/gates/select.ts";
import { repairScopeOf } from "../../../lib/rollout/model/skips.ts";
import { isApiDown } from "../../../lib/rollout/observe/outage.ts";
import { ClientError } from "../../../lib/util/errors.ts";
import type { PatchName } from "../model/machine-config.ts";
import { noAnswer } from "../model/process.ts";
import { Simulation } from "../simulation.ts";
import { answerOf, declaredNode, ignoreCalls, rowsOf, setNodeReady } from "../support/decisions.ts";
import {
  converge,
  disruptionsOf,
  expectFailed,
  expectStopped,
  killUpAfter,
  rewriteApi,
  rewriteTalos,
  skipsWithoutApi,
  smallCluster,
  throwing,
} from "../support/helpers.ts";
import { targetedUp } from "../support/targeted-up.ts";

/** Whether a reboot of w1 has to pass the storage gate and a drain. */
async function needsStorageAndDrain(sim: Simulation): Promise<boolean> {
  const node = declaredNode(sim, "w1");
  const request = {
    disruption: "reboot",
    node,
    skipScope: repairScopeOf(node),
    peers: [],
  } as const;
  const gates = await answerOf(sim, async (context) =>
    selectGates(context, request, await readFacts(context, request)),
  );
  expect(gates.includes("storage")).toBe(gates.includes("drain"));
  return gates.includes("drain");
}

// The status Unknown is Kubernetes's own finding that the kubelet has stopped reporting.
test.each(rowsOf(true, false, false, true))(
  "a Node with Ready %s needs the storage gate and a drain: %s",
  async (input, expected) => {
    const sim = await smallCluster();
    setNodeReady("w1", input);
    expect(await needsStorageAndDrain(sim)).toBe(expected);
  },
);

test("a node without a Node needs the storage gate", async () => {
  const sim = await smallCluster();
  sim.cluster.nodes.delete("w1");
  expect(await needsStorageAndDrain(sim)).toBe(true);
});

test.each(["GET /api/v1/nodes", "GET /apis"])(
  "no gate is left out if %s gets no answer",
  async (call) => {
    const sim = await smallCluster();
    ignoreCalls(sim, call);
    await expect(needsStorageAndDrain(sim)).rejects.toThrow("waiting for the Kubernetes API");
  },
);

test.each([
  ["is down too", true],
  ["is in maintenance mode", true],
  ["runs", false],
  ["is in an unknown state", false],
  ["gives no answer", false],
] as const)(
  "two API servers are down, and the third %s: an outage (%s)",
  async (third, expected) => {
    const sim = await Simulation.running({ controlPlane: 3, workers: 0 });
    if (third === "is in maintenance mode") sim.wipe("c3");
    sim.wait(20);
    rewriteTalos("apiServerState", (_, address) => {
      if (address !== sim.machine("c3").address || third === "is down too") return "down";
      if (third === "gives no answer") throw noAnswer;
      return third === "runs" ? "running" : "unknown";
    });
    expect(await answerOf(sim, isApiDown)).toBe(expected);
  },
);

describe("without the Kubernetes API", () => {
  test.each([
    ["needsReboot", "apiUnreachable"],
    ["needsReboot", "apiUnauthorized"],
    ["apiServer", "apiUnreachable"],
  ] as const)("a control plane node does not get the patch %s during %s", async (patch, fault) => {
    const sim = await smallCluster();
    sim.stack.patch(patch, "c1");
    sim.inject(fault);
    expectStopped(await sim.up(), ["api-unavailable"]);
  });

  test("a refused connection does not prove that the API servers are down", async () => {
    const sim = await smallCluster();
    sim.stack.patch("needsReboot", "c1");
    rewriteApi(/./, throwing(new ClientError("unavailable", "connection refused")));
    expectStopped(await sim.up(), ["api-unavailable", "connection refused"]);
  });

  test("an unreachable API does not count as a NotReady report", async () => {
    const sim = await smallCluster();
    sim.inject("kubeletDown", "w1");
    sim.inject("apiUnreachable");
    sim.wait(120);
    sim.stack.patch("needsReboot", "w1");
    expectStopped(await sim.up(), ["api-unavailable"]);
  });

  test("an edit that restarts nothing waits too, because nothing could verify it", async () => {
    const sim = await smallCluster();
    sim.stack.patch("sysctl");
    sim.inject("apiUnreachable");
    expectStopped(await sim.up(), ["api-unavailable"]);
  });

  test("versions are read through Talos", async () => {
    const sim = await smallCluster();
    sim.stack.kubernetesVersion = "v1.37.0";
    sim.inject("apiUnreachable");
    expectStopped(await sim.up(), {
      check: "kubernetes-upgrade-path",
      message: "one minor version at a time. From v1.35.1",
    });
  });

  test.each([1, 3])(
    "an edit that stopped all %i API servers can be reverted",
    async (controlPlane) => {
      const sim = await Simulation.running({ controlPlane });
      for (const { hostname } of sim.stack.nodes) sim.drift(hostname, "crashApiServer");
      sim.wait(60);
      await converge(sim);
    },
  );

  test("an outage is not assumed if etcd cannot list members that may be serving", async () => {
    const sim = await Simulation.running({ controlPlane: 2 });
    sim.drift("c2", "crashApiServer");
    sim.stack.remove("c1");
    sim.wait(60);
    rewriteTalos("etcdMembers", throwing(new ClientError("unavailable", "no member list")));
    // The etcd gate needs the list too, and would hide a missing check.
    expectStopped(await sim.up({ allow: ["skip/etcd/c1", "skip/etcd/c2"] }), [
      "no-answer",
      "no member list",
    ]);
  });

  test("etcd's quorum is still checked while every API server is down", async () => {
    const sim = await Simulation.running();
    for (const { hostname } of sim.stack.nodes) sim.drift(hostname, "crashApiServer");
    sim.inject("etcdDown", "c3");
    sim.stack.node("c3").paused = true;
    sim.wait(60);
    expectStopped(await sim.up(), ["etcd-unavailable"]);
  });
});

describe("when no API server answers", () => {
  test("an API server that is starting after a boot is not an outage", async () => {
    const sim = await smallCluster();
    sim.stack.patch("needsReboot", "c1");
    sim.powerCycle("c1");
    sim.injectFor(20, "kubeletDown", "c1");
    sim.stack.nodeTimeoutSeconds = 150;
    expect(disruptionsOf(await converge(sim))).toEqual(["drain c1", "reboot c1"]);
  });

  test("there is no outage while an undeclared node may be serving", async () => {
    const sim = await Simulation.running({ controlPlane: 2 });
    sim.drift("c2", "crashApiServer");
    sim.stack.remove("c1");
    sim.wait(60);
    expectStopped(await sim.up(), ["undeclared-members", "c1"]);
  });

  test("skipping safety checks repairs an outage that Talos cannot confirm", async () => {
    const sim = await Simulation.running({ controlPlane: 2 });
    sim.drift("c1", "crashEtcd", "reboot");
    sim.wait(60);
    await converge(sim, { allow: skipsWithoutApi("c1", "c2") });
  });

  test("one run repairs a cluster on which an edit stopped every etcd", async () => {
    const sim = await Simulation.running({ storage: "ceph" });
    for (const hostname of ["c1", "c2", "c3"]) sim.drift(hostname, "crashEtcd", "reboot");
    sim.wait(60);
    await converge(sim);
  });

  test("a change that was killed during an outage is still checked", async () => {
    const sim = await smallCluster();
    sim.machine("c1").etcdDownCause = "other";
    const endOutage = sim.inject("etcdDown", "c1");
    sim.stack.patch("crashKubelet", "c1");
    await killUpAfter(sim, "applyConfig c1");
    endOutage();
    expectFailed(await sim.up(), ["cannot-start", "unknown flag"]);
  });

  test("a wiped node is not mistaken for a new one after the state was lost", async () => {
    const sim = await smallCluster();
    sim.wipe("w1");
    sim.wait(60);
    sim.losePulumiState();
    sim.inject("apiUnauthorized");
    expectStopped(await sim.up(), ["node-absent", "whether it was installed before"]);
  });
});

describe("a config that ends an outage, but does not take full effect,", () => {
  async function withPendingRepair(patch: PatchName): Promise<Simulation> {
    const sim = await smallCluster();
    sim.drift("c1", "crashApiServer");
    sim.wait(120);
    sim.stack.patch(patch, "c1");
    return sim;
  }

  test("halts the next run", async () => {
    const sim = await withPendingRepair("unknownSysctl");
    expectFailed(await sim.up(), ["not-rolled-back", "has no effect"]);
    sim.stack.patch("needsReboot", "w1");
    expectStopped(await sim.up(), ["verification-failed", "vm.unknown"]);
  });

  test("is not mistaken for a manual change when it is reverted", async () => {
    const sim = await withPendingRepair("unmatchedVolume");
    sim.stack.allow = ["check/volume-disk/c1"];
    expectFailed(await sim.up(), ["not-rolled-back", "does not work"]);
    sim.stack.revert("unmatchedVolume");
    await converge(sim);
  });

  test("is reported by the next run if the first was killed", async () => {
    const sim = await withPendingRepair("unknownSysctl");
    await killUpAfter(sim, "applyConfig c1");
    expect((await sim.up()).log.join()).toMatch(/warning: c1.*vm.unknown/);
  });
});

test("a NotReady node that recovers is not rebooted without a drain", async () => {
  const sim = await smallCluster();
  sim.inject("kubeletDown", "w1");
  sim.wait(120);
  sim.after(
    () => Boolean(sim.recordOf("w1").unverified),
    () => sim.heal(),
  );
  expectStopped(await sim.reboot("w1"), ["stale", "has become Ready"]);
});

test("the checks that an outage skips apply again once an API server runs", async () => {
  const sim = await smallCluster();
  let isDown = true;
  rewriteTalos("apiServerState", (state) => (isDown ? "down" : state));
  sim.inject("apiUnreachable");
  sim.stack.patch("apiServer", "c1");
  sim.after("dryRun c1", () => {
    isDown = false;
  });
  expect((await sim.up()).changes).toEqual([]);
  expect(isDown).toBe(false);
});

test("an outage of the control plane does not let a worker skip its checks", async () => {
  const sim = await smallCluster();
  sim.drift("c1", "crashApiServer");
  sim.wait(60);
  sim.stack.patch("needsReboot", "w1");
  expectStopped(await targetedUp(sim, "w1"), ["api-unavailable", "connection refused"]);
});
