import { beforeEach, expect, test, vi } from "vitest";
import {
  type Kubernetes,
  type KubernetesNode,
  type Pod,
  Refused,
} from "../../../operations/kubernetes.ts";
import {
  assertNoLastReplica,
  assertNothingBlocks,
  describeMissing,
  storageThatMisses,
  waitUntilWhole,
} from "../../../operations/storage.ts";

const node = { hostname: "w1", address: "10.0.0.21", role: "worker" } as const;
const nodeOf = (name: string, ready = "True") =>
  ({
    metadata: { name },
    status: { conditions: [{ type: "Ready", status: ready }] },
  }) as unknown as KubernetesNode;
const own = nodeOf("w1");

/** An API that has these objects, by the last part of their path. An error is thrown. */
function api(
  groups: string[],
  objects: Record<string, object[] | Error> = {},
  pods: object[] = [],
  nodes = [own, nodeOf("w2")],
) {
  const asked: string[] = [];
  const get = async (path: string) => {
    asked.push(path);
    if (path === "/apis") return { groups: groups.map((name) => ({ name })) };
    const items = objects[path.replace(/\?.*/, "").split("/").at(-1) ?? ""] ?? [];
    if (items instanceof Error) throw items;
    return { items };
  };
  return {
    asked,
    kubernetes: {
      get,
      pods: async () => pods as Pod[],
      nodes: async () => nodes,
    } as unknown as Kubernetes,
  };
}

const named = (name: string, more: object) => ({ metadata: { name, namespace: "ns" }, ...more });
const now = () => new Date().toISOString();
const ceph = (details: object, lastChecked = now()) => ({
  cephclusters: [named("ceph", { spec: {}, status: { ceph: { lastChecked, details } } })],
});
const postgres = (instances: number, readyInstances: number, more: object = {}) => ({
  clusters: [named("pg", { spec: { instances, ...more }, status: { readyInstances } })],
});

let said: string[] = [];
beforeEach(() => {
  said = [];
  vi.spyOn(process.stderr, "write").mockImplementation((text) => said.push(String(text)) > 0);
  // Asked every 0.2 s; what does not heal is given up after a second.
  vi.stubEnv("STORAGE_TIMEOUT", "12");
  return () => {
    vi.restoreAllMocks();
    vi.unstubAllEnvs();
  };
});

test("a cluster without storage is asked for its API groups, and nothing else", async () => {
  const { kubernetes, asked } = api(["apps", "policy"]);
  expect(await describeMissing(kubernetes)).toBe("");
  await assertNothingBlocks(
    kubernetes,
    await storageThatMisses(kubernetes, node),
    node,
    own,
    false,
  );
  expect(asked).toEqual(["/apis", "/apis"]);
});

test("a node that is the only one, or not Ready, is not missed", async () => {
  const missing = async (...nodes: KubernetesNode[]) =>
    storageThatMisses(api(["longhorn.io"], {}, [], nodes).kubernetes, node);
  expect(await missing(own, nodeOf("w2"))).toMatchObject([{ name: "Longhorn" }]);
  expect(await missing(own)).toEqual([]);
  expect(await missing(nodeOf("w1", "Unknown"), nodeOf("w2"))).toEqual([]);
});

test.each<[string, string, Record<string, object[]>, string]>([
  [
    "longhorn.io",
    "detached and healthy volumes",
    {
      volumes: ["unknown", "healthy", "faulted"].map((is) =>
        named(is, { status: { robustness: is } }),
      ),
    },
    "",
  ],
  [
    "longhorn.io",
    "copies that are being made",
    {
      volumes: ["a", "b"].map((name) =>
        named(name, { status: { robustness: "degraded", actualSize: 10 * 2 ** 30 } }),
      ),
      engines: [
        {
          spec: { volumeName: "a" },
          status: {
            replicaModeMap: { x: "WO" },
            rebuildStatus: { x: { isRebuilding: true, progress: 50 } },
          },
        },
      ],
    },
    "Longhorn: 2 volumes lack a copy, 15 GiB left",
  ],
  [
    "longhorn.io",
    "a copy that nobody makes",
    {
      volumes: [
        named("a", {
          status: {
            robustness: "degraded",
            kubernetesStatus: { namespace: "media", pvcName: "photos" },
          },
        }),
      ],
    },
    "Longhorn: media/photos lacks a copy, and gets none",
  ],
  ["ceph.rook.io", "clock skew", ceph({ MON_CLOCK_SKEW: { message: "clock skew detected" } }), ""],
  [
    "ceph.rook.io",
    "degraded groups",
    ceph({ PG_DEGRADED: { message: "3 pgs degraded" } }),
    "Ceph: 3 pgs degraded",
  ],
  [
    "ceph.rook.io",
    "an old status",
    ceph({}, "2026-01-01T00:00:00Z"),
    "Ceph: Rook has not heard from it since 2026-01-01T00:00:00Z",
  ],
  [
    "ceph.rook.io",
    "another cluster's Ceph",
    { cephclusters: [named("other", { spec: { external: { enable: true } } })] },
    "",
  ],
  ["postgresql.cnpg.io", "all instances", postgres(3, 3), ""],
  [
    "postgresql.cnpg.io",
    "a missing instance",
    postgres(3, 2),
    "CloudNativePG: ns/pg: 2 of 3 instances ready",
  ],
])("%s with %s", async (group, _, objects, missing) => {
  expect(await describeMissing(api([group], objects).kubernetes)).toBe(missing);
});

const wait = async (kubernetes: Kubernetes) =>
  waitUntilWhole(node, await storageThatMisses(kubernetes, node), async () => kubernetes);

test("what is not being rebuilt is given up soon, with the command that has it ignored", async () => {
  const { kubernetes } = api(["longhorn.io"], {
    volumes: [named("pvc-1", { status: { robustness: "degraded" } })],
  });
  await expect(wait(kubernetes)).rejects.toThrow(
    /w1 .* is left as it is, .*pvc-1 lacks a copy.* kubectl label -n ns volumes\.longhorn\.io\/pvc-1 phoebe\.dev\/ignore=true\./,
  );
});

test("an error is not taken for an answer", async () => {
  const { kubernetes } = api(["longhorn.io"], {
    volumes: new Refused(500, "/apis/longhorn.io answers 500: etcd is away"),
  });
  await expect(wait(kubernetes)).rejects.toThrow(
    /not whole: Longhorn: \/apis\/longhorn.io answers 500: etcd is away/,
  );
});

test("what is being rebuilt is waited for, and asked for once more", async () => {
  const objects = postgres(3, 2);
  const { kubernetes, asked } = api(["postgresql.cnpg.io"], objects);
  const waiting = wait(kubernetes);
  await vi.waitFor(() => expect(asked.length).toBeGreaterThan(8), 10_000); // longer than what does not heal would get
  Object.assign(objects, postgres(3, 3));
  await waiting;
  expect(said.at(0)).toBe(
    "waiting for the storage to be whole: CloudNativePG: ns/pg: 2 of 3 instances ready\n",
  );
  expect(said.at(-1)).toBe("the storage is whole; asking once more\n");
});

test("STORAGE_TIMEOUT=0 says what is missing and goes on; an unclear one stops", async () => {
  const { kubernetes } = api(["postgresql.cnpg.io"], postgres(3, 2));
  vi.stubEnv("STORAGE_TIMEOUT", "0");
  await wait(kubernetes);
  expect(said).toEqual([
    "going on, although the storage is not whole: CloudNativePG: ns/pg: 2 of 3 instances ready\n",
  ]);
  vi.stubEnv("STORAGE_TIMEOUT", "");
  await expect(wait(kubernetes)).rejects.toThrow(
    'STORAGE_TIMEOUT is a number of seconds, and not ""',
  );
});

const blocked = async (kubernetes: Kubernetes, forGood = false) =>
  assertNothingBlocks(kubernetes, await storageThatMisses(kubernetes, node), node, own, forGood);

test("the only copy of a volume keeps its node, until a setting permits a reboot; never its removal", async () => {
  const replica = (name: string, nodeID: string) =>
    named(name, { spec: { volumeName: "a", nodeID, healthyAt: now() } });
  const objects: Record<string, object[]> = {
    volumes: [named("a", {})],
    replicas: [replica("a-1", "w1")],
    settings: [],
  };
  const { kubernetes } = api(["longhorn.io"], objects);
  await expect(blocked(kubernetes)).rejects.toThrow(
    /the only copy of a is on this node.* allow-if-replica-is-stopped/,
  );
  objects.settings = [named("node-drain-policy", { value: "allow-if-replica-is-stopped" })];
  await blocked(kubernetes);
  await expect(blocked(kubernetes, true)).rejects.toThrow(
    /Raise numberOfReplicas, or delete the volume/,
  );
  vi.stubEnv("STORAGE_TIMEOUT", "0");
  await expect(blocked(kubernetes, true)).rejects.toThrow(/Its data would be lost/);
  objects.replicas?.push(replica("a-2", "w2"));
  await blocked(kubernetes, true);
});

test.each([
  ["is NotReady", [nodeOf("w1", "Unknown"), nodeOf("w2")]],
  ["has no Node object", [nodeOf("w2")]],
])("the last replica is not wiped on a node that %s", async (_, nodes) => {
  const replica = (nodeID: string, failedAt: string) =>
    named(nodeID, { spec: { volumeName: "a", nodeID, healthyAt: now(), failedAt } });
  const objects = { volumes: [named("a", {})], replicas: [replica("w1", now())] };
  const { kubernetes } = api(["longhorn.io"], objects, [], nodes);
  await expect(assertNoLastReplica(kubernetes, node)).rejects.toThrow(/last replica of a/);

  objects.replicas.push(replica("w2", ""));
  await assertNoLastReplica(kubernetes, node);
});

test("a database of one instance keeps its node; other closed budgets are only named", async () => {
  const pod = (labels: object) =>
    named("pod", { metadata: { name: "pod", namespace: "ns", labels } });
  const budget = (name: string, matchLabels: object) =>
    named(name, {
      spec: { selector: { matchLabels } },
      status: { disruptionsAllowed: 0, currentHealthy: 1, expectedPods: 1 },
    });
  const poddisruptionbudgets = [
    budget("pg-primary", { "cnpg.io/cluster": "pg" }),
    budget("web", { app: "web" }),
    budget("other", { app: "other" }),
  ];
  const pods = [pod({ "cnpg.io/cluster": "pg" }), pod({ app: "web" })];
  const of = (instances: number, more = {}) =>
    api(
      ["postgresql.cnpg.io"],
      { ...postgres(instances, instances, more), poddisruptionbudgets },
      pods,
    ).kubernetes;
  await expect(blocked(of(1))).rejects.toThrow(
    /ns\/pg has one instance, on this node\. Set instances: 2, or enablePDB: false/,
  );
  expect(said).toEqual(["the disruption budget ns/web lets no pod leave w1 now\n"]);
  await blocked(of(1, { enablePDB: false }));
  await blocked(of(2));
});
