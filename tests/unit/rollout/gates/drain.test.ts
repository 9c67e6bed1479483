/** Tests a drain's requests against a fake API server. tests/simulation/gates/drain.test.ts has the rest. */
import { describe, expect, test } from "vitest";
import type { RequestOptions } from "../../../../lib/clients/kubernetes/client.ts";
import {
  drainNode,
  prepareDrain,
  removeStaleCordons,
} from "../../../../lib/rollout/gates/drain.ts";
import type { Context } from "../../../../lib/rollout/model/context.ts";
import { cordonLabel } from "../../../../lib/rollout/model/node-state.ts";
import { ClientError } from "../../../../lib/util/errors.ts";

const ref = (hostname: string) => ({ hostname, address: hostname, role: "worker" }) as const;
const node = (name: string, spec = {}, labels = {}) => ({
  metadata: { name, uid: name, labels },
  spec,
  status: { nodeInfo: { bootID: "this-boot" } },
});
const pod = (name: string, { isBare = false, isPinned = false, labels = {} } = {}) => ({
  metadata: {
    namespace: "a",
    name,
    uid: `${name}-1`,
    labels,
    ownerReferences: isBare ? [] : [{ kind: "StatefulSet", name, controller: true }],
  },
  spec: { nodeSelector: isPinned ? { only: "w1" } : {} },
  status: { phase: "Running" },
});
type Pod = ReturnType<typeof pod>;

interface Setup {
  readonly nodes?: readonly object[];
  /** The pods on w1. An eviction or a deletion replaces a pod by another of the same name. */
  pods?: readonly Pod[];
  /** The items of other lists, by a part of their path. */
  readonly lists?: Record<string, object[]>;
  readonly allow?: readonly string[];
  /** Runs in place of `kubectl drain`. */
  readonly drain?: () => void;
}

/** Returns a context with a fake API server, and the list that receives the writes to it. */
function clusterWith(setup: Setup) {
  const { lists = {}, allow = [] } = setup;
  let { nodes = [node("w1"), node("w2")] } = setup;
  const writes: [request: string, body?: unknown][] = [];
  const get = async (path: string) => {
    if (path === "/apis") return { groups: lists.clusters ? [{ name: "postgresql.cnpg.io" }] : [] };
    if (path === "/api/v1/nodes") return { items: nodes };
    if (path.includes("spec.nodeName")) return { items: setup.pods ?? [] };
    return { items: Object.entries(lists).find(([part]) => path.includes(part))?.[1] ?? [] };
  };
  const request = async (path: string, { method, body }: RequestOptions) => {
    writes.push([`${method} ${path.replace(/^\/api\/v1\/(namespaces\/a\/)?/, "")}`, body]);
    if (path.endsWith("/nodes/w1")) {
      const { spec, metadata } = body as ReturnType<typeof node>;
      nodes = [node("w1", spec, metadata.labels), ...nodes.slice(1)];
    }
    const name = /\/pods\/(\w+)/.exec(path)?.[1];
    setup.pods = setup.pods?.map((each) =>
      each.metadata.name === name ? { ...each, metadata: { ...each.metadata, uid: "new" } } : each,
    );
  };
  const drain = async (name: string) => {
    writes.push([`drain ${name}`]);
    setup.drain?.();
  };
  let now = 0;
  const context = {
    cluster: { controlPlane: [ref("c1")], nodeTimeoutSeconds: 60, drainTimeoutSeconds: 60, allow },
    overrides: { allow: [] },
    clusterClock: { now: () => now },
    clock: { now: () => now, sleep: async (seconds: number) => (now += seconds) },
    signal: new AbortController().signal,
    log: () => {},
    report: () => {},
    kubernetes: () => ({ get, request, drain, find: async () => undefined }),
  } as unknown as Context;
  return { context, writes };
}

/** Drains w1 before a reboot. Returns the result or the error's message, and the writes. */
async function drainW1(setup: Setup, checksStorage = true) {
  const { context, writes } = clusterWith(setup);
  const prepared = await prepareDrain(context, ref("w1"), { before: "reboot", checksStorage });
  const checks = { confirmLease: async () => {}, recheck: async () => {} };
  const result = await drainNode(context, ref("w1"), prepared, checks).catch(
    (error: Error) => error.message,
  );
  return { result, writes, requests: writes.map(([request]) => request) };
}

const cordonAndDrain = ["PATCH nodes/w1", "drain w1"];
/** On a node that a user has cordoned, phoebe evicts only the pods that can move, one by one. */
const cordonedByHand = [node("w1", { unschedulable: true }), node("w2")];

test.each<[string, Setup, boolean, string[]]>([
  ["beside another node", { pods: [pod("db")] }, true, cordonAndDrain],
  ["that is the only one", { nodes: [node("w1")], pods: [pod("db")] }, false, []],
  ["without a Node", { nodes: [node("w2")] }, false, []],
])("whether a node %s is drained", async (_, setup, result, requests) => {
  expect(await drainW1(setup)).toMatchObject({ result, requests });
});

describe("a database's only instance", () => {
  const setup = {
    pods: [pod("db", { labels: { "cnpg.io/cluster": "db" } })],
    lists: { clusters: [{ metadata: { namespace: "a", name: "db" }, spec: { instances: 1 } }] },
  };

  test("stops the drain before the cordon", async () => {
    const result = expect.stringContaining("a/db has its only instance on this node");
    expect(await drainW1(setup)).toMatchObject({ result, requests: [] });
  });

  test("is left to its disruption budget if the storage gate is skipped", async () => {
    expect(await drainW1(setup, false)).toMatchObject({ requests: cordonAndDrain });
  });
});

test("an eviction names the pod's UID, and spares a new pod of the same name", async () => {
  const pods = [pod("db"), pod("pinned", { isBare: true, isPinned: true })];
  const deleteOptions = { preconditions: { uid: "db-1" } };
  const body = {
    apiVersion: "policy/v1",
    kind: "Eviction",
    metadata: { name: "db" },
    deleteOptions,
  };
  expect(await drainW1({ nodes: cordonedByHand, pods })).toMatchObject({
    result: true,
    writes: [["POST pods/db/eviction", body]],
  });
});

test("a pod without a controller is not evicted although the API would do so", async () => {
  const pods = [pod("shell", { isBare: true }), pod("pinned", { isPinned: true })];
  const result = expect.stringContaining("the pod a/shell has no controller");
  expect(await drainW1({ nodes: cordonedByHand, pods })).toMatchObject({ result, requests: [] });
});

test("a pod that may be deleted, and appears during the drain, gets one more attempt", async () => {
  const setup: Setup = {
    allow: ["pod/a/shell"],
    drain: () => {
      setup.pods = [pod("shell", { isBare: true }), pod("other", { isBare: true })];
      throw new ClientError("rejected", "pods remain");
    },
  };
  const { result, requests } = await drainW1(setup);
  expect(requests).toEqual([...cordonAndDrain, "DELETE pods/shell", "drain w1"]);
  expect(String(result).match(/the pod a\/\w+/g)).toEqual(["the pod a/other"]);
});

describe("before w1 changes, a cordon that a killed run has left", () => {
  const healthBefore = {
    bootId: "last-boot",
    configId: "",
    faults: [],
    hardware: { disks: {}, resources: [] },
  };

  test.each<[hostname: string, hasRebooted: boolean, isRemoved: boolean]>([
    ["w1", false, true],
    ["w1", true, true],
    ["w2", false, true],
    ["w2", true, false],
    // w3 is paused, or is being removed.
    ["w3", false, false],
  ])("on %s, which has rebooted (%s), is removed: %s", async (hostname, hasRebooted, isRemoved) => {
    const data = { format: "1", unverified: JSON.stringify({ kind: "config", healthBefore }) };
    const records = hasRebooted ? [{ metadata: { name: `phoebe-node-${hostname}` }, data }] : [];
    const nodes = ["w1", "w2", "w3"].map((name) =>
      node(name, { unschedulable: true }, name === hostname ? { [cordonLabel]: "true" } : {}),
    );
    const { context, writes } = clusterWith({ nodes, lists: { configmaps: records } });
    await removeStaleCordons(context, ref("w1"), [ref("w1"), ref("w2")]);
    expect(writes.map(([request]) => request)).toEqual(
      isRemoved ? [`PATCH nodes/${hostname}`] : [],
    );
  });
});
