/** The decisions of one probe of the pod network: its partners, its witnesses and its servers. */

import { describe, expect, test, vi } from "vitest";
import type { Overrides } from "../../../lib/rollout/model/context.ts";
import { cordonLabel } from "../../../lib/rollout/model/node-state.ts";
import { sleep } from "../../../lib/rollout/model/wait.ts";
import { podSeconds, runProbes } from "../../../lib/rollout/probes/probes.ts";
import { toCondition } from "../../../lib/rollout/probes/result.ts";
import { ApiError } from "../../../lib/util/errors.ts";
import type { Json } from "../model/machine-config.ts";
import { noAnswer } from "../model/process.ts";
import type { Simulation } from "../simulation.ts";
import { answerOf, declaredNode, setNodeReady } from "../support/decisions.ts";
import { smallCluster } from "../support/helpers.ts";

const withMtu = "machine: { network: { interfaces: [{ interface: eth0, mtu: 9000 }] } }";

/** Probes w1, and returns its condition. */
async function probe(sim: Simulation, config = "", overrides: Partial<Overrides> = {}) {
  const probed = { node: declaredNode(sim, "w1"), config, peers: sim.stack.declare().nodes };
  const [result] = await answerOf(sim, (context) =>
    runProbes({ ...context, overrides: { ...context.overrides, ...overrides } }, probed, [
      "PodReachable",
    ]),
  );
  return result && toCondition(result);
}

/** Calls `onPod` with the spec of each test pod that is about to be created. */
function beforeEachPod({ cluster: { probePods } }: Simulation, onPod: (spec: Json) => unknown) {
  const write = probePods.write.bind(probePods);
  probePods.write = (method, path, body) => {
    if (path.endsWith("/pods")) onPod(body.spec);
    return write(method, path, body);
  };
}

const isServer = ({ containers }: Json) => containers[0].command?.[0] === "nc";

/** Drops the traffic between these pairs of nodes, such as `w1 w2`. */
const separate = ({ cluster }: Simulation, ...pairs: string[]) =>
  cluster.partitions.add({
    breaks: "traffic",
    cutsOff: (a, b) => pairs.includes(`${a.hostname} ${b.hostname}`),
  });

describe("the partners of w1", () => {
  const cordon = (sim: Simulation, hostname: string) =>
    sim.cluster.patchNode(hostname, {
      metadata: { labels: { [cordonLabel]: "true" } },
      spec: { unschedulable: true },
    });

  test.each<[string, string[], (sim: Simulation) => unknown]>([
    ["precede it", ["w3", "c1"], () => {}],
    ["are Ready", ["w2", "c1"], () => setNodeReady("w3", "Unknown")],
    ["are not being changed", ["w2", "c1"], (sim) => cordon(sim, "w3")],
    [
      "may be cordoned if all are",
      ["w3", "c1"],
      (sim) => ["c1", "w2", "w3"].map((hostname) => cordon(sim, hostname)),
    ],
  ])("%s", async (_, partners, arrange) => {
    const sim = await smallCluster({ workers: 3 });
    arrange(sim);
    expect(await probe(sim)).toMatchObject({ status: "True" });
    expect(sim.cluster.probePods.created.sort()).toEqual([...partners, "w1"].sort());
  });
});

describe("if w1 reaches c1, but not w3,", () => {
  test.each([
    ["both witnesses reach w3", "False", []],
    ["one witness reaches w3", "False", ["w2 w3"]],
    ["no witness reaches w3", "True", ["w2 w3", "c1 w3"]],
  ])("and %s, the probe is %s", async (_, status, pairs) => {
    const sim = await smallCluster({ workers: 3 });
    separate(sim, "w1 w3", ...pairs);
    expect(await probe(sim)).toMatchObject({ status });
  });

  test.each([
    [["w2"], "True"],
    [["w2", "c1"], "False"],
  ])("and %j cannot run their tests, the probe is %s", async (witnesses, status) => {
    const sim = await smallCluster({ workers: 3 });
    separate(sim, "w1 w3", "w2 w3", "c1 w3");
    beforeEachPod(sim, (spec) => {
      if (!isServer(spec) && witnesses.includes(spec.nodeName)) throw noAnswer;
    });
    expect(await probe(sim)).toMatchObject({ status });
  });

  test("w1 is not its own witness", async () => {
    const sim = await smallCluster({ workers: 2 });
    separate(sim, "w1 w2");
    beforeEachPod(sim, (spec) => {
      if (!isServer(spec) && spec.nodeName === "c1") throw noAnswer;
    });
    expect(await probe(sim)).toMatchObject({ status: "False" });
  });
});

test("a lost request for one partner's server leaves the probe without a result", async () => {
  const sim = await smallCluster({ workers: 2 });
  beforeEachPod(sim, ({ nodeName }) => {
    if (nodeName === "w2") throw noAnswer;
  });
  expect(await probe(sim)).toMatchObject({ status: "Unknown", reason: "RequestFailed" });
});

test("a server that does not start is not blamed on the probed node", async () => {
  const sim = await smallCluster();
  sim.machine("c1").podStartSeconds = 60;
  expect(await probe(sim)).toMatchObject({ message: "a test pod has not started on c1" });
});

test("a server that lacks its image says which image that is", async () => {
  const sim = await smallCluster();
  sim.inject("pullFails", "c1");
  expect((await probe(sim))?.message).toMatch(/busybox\S+ cannot be pulled/);
});

test("nothing is tested outside PHOEBE_PROBE_SUBNET", async () => {
  const sim = await smallCluster();
  expect(await probe(sim, "", { probeSubnet: "192.0.2.0/24" })).toBeUndefined();
  expect(sim.cluster.probePods.created).toEqual(["c1"]);
});

describe("with an MTU, a pod on the node's own network", () => {
  test.each<[string, number, (sim: Simulation) => Partial<Overrides> | undefined]>([
    ["follows a transfer that has passed", 1, () => undefined],
    ["does not follow one that has failed", 0, (sim) => void separate(sim, "w1 c1")],
    ["contacts no node outside PHOEBE_PROBE_SUBNET", 0, () => ({ probeSubnet: "172.16.0.0/16" })],
    ["does not contact its own node", 0, () => void setNodeReady("c1", "Unknown")],
  ])("%s", async (_, count, arrange) => {
    const sim = await smallCluster();
    let pods = 0;
    beforeEachPod(sim, ({ hostNetwork }) => hostNetwork && pods++);
    await probe(sim, withMtu, arrange(sim));
    expect(pods).toBe(count);
  });

  test("may be refused", async () => {
    const sim = await smallCluster();
    beforeEachPod(sim, ({ hostNetwork }) => {
      if (hostNetwork) throw new ApiError(403, "violates PodSecurity");
    });
    expect(await probe(sim, withMtu)).toMatchObject({ status: "True" });
  });
});

test.each([
  [5, 1],
  [15, 2],
])(
  "probes that begin %i seconds apart take %i servers on their partner",
  async (seconds, count) => {
    const sim = await smallCluster({ workers: 2 });
    const c1 = declaredNode(sim, "c1");
    sim.machine("w1").podStartSeconds = 30;
    await answerOf(sim, (context) => {
      const probeOf = (hostname: string) =>
        runProbes(context, { node: declaredNode(sim, hostname), config: "", peers: [c1] }, [
          "PodReachable",
        ]);
      return Promise.all([probeOf("w1"), sleep(context, seconds).then(() => probeOf("w2"))]);
    });
    expect(sim.cluster.probePods.created.filter((name) => name === "c1")).toHaveLength(count);
  },
);

test("a node's partners have both roles, even if two of its own role precede it", async () => {
  const sim = await smallCluster({ workers: 3 });
  const probed = { node: declaredNode(sim, "w3"), config: "", peers: sim.stack.declare().nodes };
  await answerOf(sim, (context) => runProbes(context, probed, ["PodReachable"]));
  expect(sim.cluster.probePods.created.toSorted()).toEqual(["c1", "w2", "w3"]);
});

test("a shared server stays until the last of its clients has finished", async () => {
  const sim = await smallCluster({ workers: 2 });
  const peers = [declaredNode(sim, "c1")];
  sim.machine("w1").podStartSeconds = 30;
  const results = await answerOf(sim, (context) => {
    const probeOf = (hostname: string) =>
      runProbes(context, { node: declaredNode(sim, hostname), config: "", peers }, [
        "PodReachable",
      ]);
    return Promise.all(["w1", "w2"].map(probeOf));
  });
  expect(results.flat()).toMatchObject([{ kind: "passed" }, { kind: "passed" }]);
});

test("a server's Service leads to its pod, which outlives its clients and has no token", async () => {
  const sim = await smallCluster();
  const write = vi.spyOn(sim.cluster.probePods, "write");
  await probe(sim);
  const bodyOf = (kind: string) => write.mock.calls.find(([, path]) => path.endsWith(kind))?.[2];
  const service = write.mock.results.find(({ value }) => value.spec?.clusterIP)?.value;
  expect(service.spec).toMatchObject({ ipFamilies: ["IPv4"], ports: [{ port: 8080 }] });
  expect(bodyOf("/endpointslices")).toMatchObject({
    metadata: { labels: { "kubernetes.io/service-name": service.metadata.name } },
    endpoints: [{ addresses: ["172.16.0.9"], conditions: { ready: true } }],
  });
  expect(bodyOf("/pods").spec.automountServiceAccountToken).toBe(false);
  // A client may begin ten seconds after the server, and waits for the server and for its own pod.
  expect(bodyOf("/pods").spec.activeDeadlineSeconds).toBeGreaterThan(10 + 2 * podSeconds.usual);
});
