/** Tests the `peers` gate: which states of the other nodes let w1 be disrupted. */
import { describe, expect, test } from "vitest";
import { assertPeersAllow } from "../../../lib/rollout/gates/peers.ts";
import { Simulation } from "../simulation.ts";
import {
  declaredNode,
  type Input,
  ignoreCalls,
  type Outcome,
  outcomeOf,
  rowsOf,
  setNodeReady,
  setService,
  setServiceHealth,
} from "../support/decisions.ts";
import {
  converge,
  expectFailed,
  expectStopped,
  recordAsOtherRun,
  rewriteMachineStatus,
  rewriteTalos,
  smallCluster,
} from "../support/helpers.ts";
import { targetedUp } from "../support/targeted-up.ts";

type Scope = Parameters<typeof assertPeersAllow>[1];

const newCluster = () => Simulation.running({ controlPlane: 3, workers: 2 });

/** Asks the gate about a reboot of w1, unless `scope` says otherwise. */
function ask(sim: Simulation, scope: Partial<Scope> = {}): Promise<Outcome> {
  const [node, { nodes: peers }] = [declaredNode(sim, "w1"), sim.stack.declare()];
  return outcomeOf(sim, (context) =>
    assertPeersAllow(context, { node, peers, reboots: true, ...scope }),
  );
}

/** Records a change that began while the node had no fault. */
function markAsChanging(sim: Simulation, hostname: string): void {
  const healthBefore = { bootId: sim.machine(hostname).bootId, configId: "", faults: [] };
  recordAsOtherRun(sim, hostname, { unverified: JSON.stringify({ kind: "config", healthBefore }) });
}

function setApiServerPod(sim: Simulation, hostname: string, input: Input): void {
  const unmetConditions = [{ name: "staticPods", reason: "kube-apiserver not ready" }];
  if (input === "False") rewriteMachineStatus(sim.machine(hostname), { unmetConditions });
  if (input === "Unknown") ignoreCalls(sim, `machineStatus ${hostname}`);
}

/** Makes a Talos controller of w1 fail again and again with this error. */
function failController(sim: Simulation, error: string): void {
  const failedAt = sim.cluster.scheduler.now;
  const failure = { controller: "net.Controller", error, count: 9, failedAt, runSeconds: 0 };
  rewriteTalos("controllerFailures", () => [failure]);
}

describe("another node's machine", () => {
  test.each<[string, Outcome, (sim: Simulation) => unknown]>([
    ["that answers", "permits", () => {}],
    ["of another cluster", "waits", (sim) => (sim.machine("w2").isInOtherCluster = true)],
    ["that does not answer", "waits", (sim) => sim.inject("unreachable", "w2")],
    ["that has lost its disk", "waits", (sim) => [sim.wipe("w2"), sim.wait(20)]],
    ["that is new, and has no config yet", "permits", (sim) => sim.addNode("w3")],
    [
      "that does not answer, and has no Node",
      "waits",
      (sim) => [sim.addNode("w3"), sim.inject("unreachable", "w3")],
    ],
  ])("%s %s, even for a restart", async (_, expected, arrange) => {
    const sim = await newCluster();
    arrange(sim);
    expect(await ask(sim, { reboots: false })).toBe(expected);
  });
});

describe("another worker's Node", () => {
  test.each(rowsOf<Outcome>("permits", "waits", "waits", "waits"))(
    "with Ready %s: a reboot %s",
    async (input, expected) => {
      const sim = await newCluster();
      setNodeReady("w2", input);
      expect(await ask(sim)).toBe(expected);
    },
  );

  test("need not be Ready for a restart, which takes no pods away", async () => {
    const sim = await newCluster();
    setNodeReady("w2", "False");
    expect(await ask(sim, { reboots: false })).toBe("permits");
  });

  test("need not exist, because a node that has not joined runs no pods", async () => {
    const sim = await newCluster();
    sim.cluster.nodes.delete("w2");
    expect(await ask(sim)).toBe("permits");
  });

  test.each(["GET /api/v1/nodes", "GET /api/v1/namespaces/kube-system/configmaps"])(
    "is unknown if %s gets no answer",
    async (call) => {
      const sim = await newCluster();
      ignoreCalls(sim, call);
      expect(await ask(sim, { reboots: false })).toBe("waits");
    },
  );
});

describe("another control plane node", () => {
  test.each(rowsOf<Outcome>("permits", "waits", "waits", "waits"))(
    "whose kubelet's health is %s: the gate %s",
    async (input, expected) => {
      const sim = await newCluster();
      setServiceHealth(sim, "c2", "kubelet", input);
      expect(await ask(sim)).toBe(expected);
    },
  );

  // Talos lists only the conditions that are not met, so an absent condition is a True one.
  test.each(rowsOf<Outcome>("permits", "waits", "waits", "permits"))(
    "whose API server's readiness is %s: the gate %s",
    async (input, expected) => {
      const sim = await newCluster();
      setApiServerPod(sim, "c2", input);
      expect(await ask(sim)).toBe(expected);
    },
  );

  test("whose API server fails together with its etcd is left to the etcd gate", async () => {
    const sim = await newCluster();
    setApiServerPod(sim, "c2", "False");
    setServiceHealth(sim, "c2", "etcd", "False");
    expect(await ask(sim)).toBe("permits");
  });

  test.each<[string, Partial<Scope>]>([
    ["a Kubernetes upgrade", { node: undefined }],
    ["the change of an unverified node", { wasUnverified: true }],
  ])("needs its kubelet, but not its API server, for %s", async (_, scope) => {
    const sim = await newCluster();
    setApiServerPod(sim, "c2", "False");
    expect(await ask(sim, scope)).toBe("permits");
    setServiceHealth(sim, "c2", "kubelet", "False");
    expect(await ask(sim, scope)).toBe("waits");
  });

  test("that has not joined yet is not checked", async () => {
    const sim = await newCluster();
    sim.cluster.nodes.delete("c2");
    sim.inject("kubeletDown", "c2");
    expect(await ask(sim)).toBe("permits");
  });
});

test("the node that is disrupted is not among the other nodes", async () => {
  const sim = await newCluster();
  sim.inject("unreachable", "w1");
  expect(await ask(sim)).toBe("permits");
});

test.each([
  ["does not answer", "is unreachable", "open-port"],
  ["has lost its disk", "is in maintenance mode", "check-boot-order"],
])("the stop for a node that %s says that it %s, and advises %s", async (state, fact, action) => {
  const sim = await smallCluster({ workers: 2 });
  sim.after("drain w1", () =>
    state === "does not answer" ? sim.inject("unreachable", "w2") : sim.wipe("w2"),
  );
  const run = await sim.reboot("w1");
  expectFailed(run, ["peer-down", `w2 (192.0.2.22) ${fact}`]);
  const advice = run.remedies.map((step) => step.action);
  expect(advice.filter((each) => /open-port|give-up|console|boot-order/.test(each))).toEqual([
    action,
  ]);
});

describe("another worker's kubelet", () => {
  test.each(rowsOf<Outcome>("permits", "waits", "waits", "waits"))(
    "whose health after an unverified change is %s: a restart %s",
    async (input, expected) => {
      const sim = await newCluster();
      markAsChanging(sim, "w2");
      setServiceHealth(sim, "w2", "kubelet", input);
      expect(await ask(sim, { reboots: false })).toBe(expected);
    },
  );

  test("that phoebe has not broken does not hold up a restart", async () => {
    const sim = await newCluster();
    sim.inject("kubeletDown", "w2");
    expect(await ask(sim, { reboots: false })).toBe("permits");
  });
});

test.each<[holds: boolean, isChanging: boolean, Outcome]>([
  [true, true, "permits"],
  [true, false, "waits"],
  [false, true, "waits"],
])(
  "a worker that is down, holds the lease too (%s) and has begun its change (%s): the gate %s",
  async (holds, isChanging, expected) => {
    const sim = await newCluster();
    if (isChanging) markAsChanging(sim, "w2");
    sim.inject("unreachable", "w2");
    expect(await ask(sim, holds ? { fellowHolders: ["w2"] } : {})).toBe(expected);
  },
);

describe("while another node is down, a node is repaired only if it is known to need that:", () => {
  async function withPeerDown() {
    const sim = await newCluster();
    sim.inject("unreachable", "w2");
    return sim;
  }

  // A kubelet that Talos does not list has not been started.
  test.each(rowsOf<Outcome>("waits", "permits", "waits", "permits"))(
    "its kubelet's health is %s: the gate %s",
    async (input, expected) => {
      const sim = await withPeerDown();
      setServiceHealth(sim, "w1", "kubelet", input);
      expect(await ask(sim)).toBe(expected);
    },
  );

  // The status Unknown is Kubernetes's own finding that the kubelet has stopped reporting.
  test.each(rowsOf<Outcome>("waits", "permits", "permits", "permits"))(
    "its Node's Ready is %s: the gate %s",
    async (input, expected) => {
      const sim = await withPeerDown();
      setNodeReady("w1", input);
      expect(await ask(sim)).toBe(expected);
    },
  );

  test.each<[wasUnverified: boolean, error: string, Outcome]>([
    [true, "invalid setting", "permits"],
    [true, "dial tcp: connection refused", "waits"],
    [false, "invalid setting", "waits"],
  ])(
    "unverified (%s), a controller fails with %s: the gate %s",
    async (wasUnverified, error, expected) => {
      const sim = await withPeerDown();
      markAsChanging(sim, "w1");
      failController(sim, error);
      expect(await ask(sim, { wasUnverified })).toBe(expected);
    },
  );

  test("an unverified node that does not answer has no known fault", async () => {
    const sim = await withPeerDown();
    markAsChanging(sim, "w1");
    ignoreCalls(sim, "services w1");
    expect(await ask(sim, { wasUnverified: true })).toBe("waits");
  });

  test("the unreachable node explains a connection error although a third is NotReady", async () => {
    const sim = await withPeerDown();
    setNodeReady("c2", "False");
    markAsChanging(sim, "w1");
    failController(sim, "dial tcp: connection refused");
    expect(await ask(sim, { wasUnverified: true })).toBe("waits");
  });

  test("the unreachable node does not explain a service's failure", async () => {
    const sim = await withPeerDown();
    markAsChanging(sim, "w1");
    const lastEvent = "Waiting for an unavailable volume";
    setService(sim, "w1", "cri", { name: "ext-a", state: "Waiting", healthy: false, lastEvent });
    expect(await ask(sim, { wasUnverified: true })).toBe("permits");
  });

  test("a node that is only NotReady does not explain a connection error", async () => {
    const sim = await newCluster();
    setNodeReady("w2", "False");
    markAsChanging(sim, "w1");
    failController(sim, "dial tcp: connection refused");
    expect(await ask(sim, { wasUnverified: true })).toBe("permits");
  });
});

describe("a control plane node whose kubelet failed without a record", () => {
  async function withFailedKubelet(): Promise<Simulation> {
    const sim = await smallCluster();
    sim.stack.patch("crashKubelet", "c1");
    sim.drift("c1", "crashKubelet");
    sim.wait(120);
    return sim;
  }

  test("halts a Kubernetes upgrade", async () => {
    const sim = await withFailedKubelet();
    sim.stack.kubernetesVersion = "v1.35.2";
    expectStopped(await sim.up(), ["peer-down", "c1 (192.0.2.11): its kubelet"]);
  });

  test("halts another node's reboot", async () => {
    const sim = await withFailedKubelet();
    expectStopped(await sim.reboot("w1"), ["peer-down", "c1 (192.0.2.11): its kubelet"]);
  });
});

describe("a halted rollout", () => {
  test("disrupts no healthy node while another is unreachable, until that is paused", async () => {
    const sim = await smallCluster();
    sim.inject("powerOff", "w1");
    sim.stack.patch("needsReboot", "c1");
    expectStopped(await sim.up(), [
      "preflight",
      { fact: /w1 .* is unreachable/, advice: { action: "pause", hostnames: ["w1"] } },
    ]);
    sim.stack.node("w1").paused = true;
    await converge(sim);
  });

  test("stays halted while a failed step's node is unverified", async () => {
    const sim = await smallCluster({ workers: 2 });
    const restoreDisk = sim.inject("losesDiskOnReboot", "w1");
    sim.stack.talosVersion = "v1.14.2";
    expectFailed(await sim.up(), ["verification-failed", "the disk /dev/sdb"]);

    sim.stack.patch("needsReboot", "c1");
    expectStopped(await sim.up(), ["verification-failed", "the disk /dev/sdb"]);
    expectStopped(await targetedUp(sim, "c1"), ["peer-down"]);
    expect(sim.isCordoned("w1")).toBe(true);
    restoreDisk();
    await converge(sim);
  });
});
