import { describe, expect, test } from "vitest";
import type { KubernetesClient } from "../../../../lib/clients/kubernetes/client.ts";
import type { Pod } from "../../../../lib/clients/kubernetes/types.ts";
import { nameOfFault, withoutAllowed } from "../../../../lib/rollout/health/faults.ts";
import type { ReadContext } from "../../../../lib/rollout/model/context.ts";
import {
  awaitedIn,
  findDrainBlockers,
  listerFor,
  readStorage,
} from "../../../../lib/rollout/observe/storage/checks.ts";
import { longhorn } from "../../../../lib/storage/longhorn.ts";
import { storageSystems } from "../../../../lib/storage/systems.ts";

/** Kubernetes objects by resource name, such as `volumes`. */
type Objects = Record<string, object[]>;

const now = "2026-01-01T12:00:00Z";
const context = { clusterClock: { now: () => Date.parse(now) / 1000 } } as ReadContext;

const pluralsByGroup: Record<string, string> = {
  "longhorn.io": "volumes",
  "ceph.rook.io": "cephclusters",
  "postgresql.cnpg.io": "clusters",
};

const awaited = async (api: KubernetesClient) => awaitedIn(await readStorage(context, api));
const problemsIn = async (api: KubernetesClient) =>
  (await awaited(api)).map(({ message }) => message);

/** A fake API with these objects and one Ready node, w2. It records requests in `paths`. */
function apiWith(objects: Objects, paths: string[] = []): KubernetesClient {
  const installed = storageSystems.filter(
    ({ group }) => (pluralsByGroup[group] as string) in objects,
  );
  const get = async (path: string) => {
    paths.push(decodeURIComponent(path));
    if (path === "/apis") return { groups: installed.map(({ group }) => ({ name: group })) };
    if (path === "/api/v1/nodes") return { items: [named("w2", { status: pod().status })] };
    return { items: objects[/(\w+)(\?|$)/.exec(path)?.[1] ?? ""] ?? [] };
  };
  return { get } as KubernetesClient;
}

const named = (name: string, content: object, metadata = {}) => ({
  metadata: { name, namespace: "ns", ...metadata },
  ...content,
});
const volume = (name: string, robustness: string, status = {}) =>
  named(name, { status: { robustness, ...status } });
const ceph = (status: object) => ({
  cephclusters: [named("ceph", { spec: {}, status: { ceph: { lastChecked: now, ...status } } })],
});
const cephCheck = (name: string) => ceph({ details: { [name]: { message: name } } });
const mutedCephError = (name: string) =>
  ceph({ health: "HEALTH_OK", details: { [name]: { message: name, severity: "HEALTH_ERR" } } });
const postgres = (instances: number, readyInstances: number, spec = {}, annotations = {}) => ({
  clusters: [
    named("pg", { spec: { instances, ...spec }, status: { readyInstances } }, { annotations }),
  ],
});
const pod = (nodeName?: string, status = "True"): Pod => ({
  metadata: { name: "pod", namespace: "ns", labels: { "cnpg.io/cluster": "pg" } },
  spec: { nodeName, containers: [] },
  status: { conditions: [{ type: "Ready", status }] },
});

test("a cluster without storage is only asked for its API groups", async () => {
  const paths: string[] = [];
  expect(await problemsIn(apiWith({}, paths))).toEqual([]);
  expect(paths).toEqual(["/apis"]);
});

describe("a reboot", () => {
  const rebuilding = {
    volumes: ["a", "b"].map((name) => volume(name, "degraded", { actualSize: 10 * 2 ** 30 })),
    engines: [
      {
        spec: { volumeName: "a" },
        status: {
          replicaModeMap: { x: "WO" },
          rebuildStatus: { x: { isRebuilding: true, progress: 50 } },
        },
      },
    ],
  };
  const unschedulable = volume("c", "degraded", {
    kubernetesStatus: { namespace: "media", pvcName: "photos" },
    conditions: [{ type: "Scheduled", status: "False", message: "no space" }],
  });

  test.each<[string, Objects]>([
    ["Longhorn: 2 volumes are rebuilding, 15 GiB left", rebuilding],
    [
      "Longhorn: media/photos is degraded and not rebuilding: no space",
      { ...rebuilding, volumes: [unschedulable] },
    ],
    [
      "Longhorn: 1 volume is rebuilding, 1 GiB left",
      { ...rebuilding, volumes: [{ ...unschedulable, metadata: { name: "a" } }] },
    ],
    ["Ceph: PG_DEGRADED", cephCheck("PG_DEGRADED")],
    ["Ceph: PG_AVAILABILITY", cephCheck("PG_AVAILABILITY")],
    ["Ceph: error", cephCheck("error")],
    ["Ceph: MON_DOWN", cephCheck("MON_DOWN")],
    ["Ceph: PG_DAMAGED", mutedCephError("PG_DAMAGED")],
    ["Ceph: its health is HEALTH_ERR", ceph({ health: "HEALTH_ERR" })],
    [
      "Ceph: Rook has not checked it since it was created",
      { cephclusters: [named("a", { spec: {} })] },
    ],
    ["CloudNativePG: ns/pg: 2 of 3 instances ready", postgres(3, 2)],
  ])("waits for %s", async (problem, objects) => {
    expect(await problemsIn(apiWith(objects))).toEqual([problem]);
  });

  test.each([
    ["MON_DOWN", "2/5 mons down, quorum a,b,c", 2],
    ["OSD_SCRUB_ERRORS", "3 scrub errors", 3],
    ["OSD_FULL", "1 full osd(s)", 1],
    ["PG_DAMAGED", "Possible data damage: 4 pgs inconsistent", 4],
    ["AUTH_INSECURE_SERVICE_KEY_TYPE", "7 auth service entities with insecure keys", undefined],
  ])("the size of Ceph's %s shows whether it gets worse", async (check, message, count) => {
    const status = ceph({ details: { [check]: { message, severity: "HEALTH_ERR" } } });
    const { conditions } = await readStorage(context, apiWith(status));
    expect(conditions.map((each) => each.count)).toEqual([count]);
  });

  test.each<[string, Objects]>([
    ["detached or faulted volumes", { volumes: [volume("a", "unknown"), volume("b", "faulted")] }],
    ["Ceph's clock skew", cephCheck("MON_CLOCK_SKEW")],
    ["a muted error about key types", mutedCephError("AUTH_INSECURE_SERVICE_KEY_TYPE")],
    ["an external Ceph", { cephclusters: [named("a", { spec: { external: { enable: true } } })] }],
    ["a database whose instances are all ready", postgres(3, 3)],
    ["a hibernated database", postgres(3, 0, {}, { "cnpg.io/hibernation": "on" })],
  ])("does not wait for %s", async (_, objects) => {
    expect(await problemsIn(apiWith(objects))).toEqual([]);
  });
});

const listPinned = async () => [];

test("a database with one instance blocks a drain, unless its PDB is disabled", async () => {
  const blockers = (objects: Objects) =>
    findDrainBlockers(apiWith(objects), "w1", {
      kind: "full",
      evicted: [pod("w1")],
      staying: [],
      listPinned,
    });
  expect((await blockers(postgres(1, 1)))[0]?.remedy).toContain(
    "Set instances: 2, or set enablePDB: false",
  );
  expect(await blockers(postgres(1, 1, { enablePDB: false }))).toEqual([]);
  expect(await blockers(postgres(2, 2))).toEqual([]);
});

test("the pooler of a database with one instance blocks no drain", async () => {
  const labels = { "cnpg.io/cluster": "pg", "cnpg.io/poolerName": "pg-rw" };
  const pooler = { ...pod("w1"), metadata: { name: "pg-rw-1", namespace: "ns", labels } };
  expect(
    await findDrainBlockers(apiWith(postgres(1, 1)), "w1", {
      kind: "full",
      evicted: [pooler],
      staying: [],
      listPinned,
    }),
  ).toEqual([]);
});

describe("the node with a Longhorn volume's last replica", () => {
  const [block, allowStopped] = ["block-if-contains-last-replica", "allow-if-replica-is-stopped"];
  const blockers = (policy: string, robustness: string, status: object) => {
    const objects = {
      settings: [named("node-drain-policy", { value: policy })],
      volumes: [volume("a", robustness, status)],
      replicas: [{ spec: { volumeName: "a", nodeID: "w1", healthyAt: now } }],
    };
    return findDrainBlockers(apiWith(objects), "w1", {
      kind: "full",
      evicted: [],
      staying: [],
      listPinned,
    });
  };
  const unschedulable = { conditions: [{ type: "Scheduled", status: "False" }] };

  test.each([
    [block, "unknown", {}, "Attach the volume and add a replica, or set Longhorn's"],
    [block, "degraded", { ...unschedulable, currentNodeID: "w2" }, "Add a replica"],
    [block, "healthy", { currentNodeID: "w1" }, "or stop the pod that uses it and set Longhorn's"],
    [block, "faulted", {}, "salvage or delete it"],
    ["block-for-eviction", "faulted", {}, "salvage or delete it"],
    ["block-for-eviction-if-contains-last-replica", "faulted", {}, "salvage or delete it"],
    [block, "healthy", { currentNodeID: "w2" }, "or stop the pod that uses it and set Longhorn's"],
    [allowStopped, "healthy", { currentNodeID: "w2" }, "or stop the pod that uses it"],
  ])("cannot be drained under %s if it is %s with %j", async (policy, health, status, advice) => {
    expect(await blockers(policy, health, status)).toMatchObject([
      { remedy: expect.stringContaining(advice) },
    ]);
  });

  test.each([
    [block, "degraded", { currentNodeID: "w2" }],
    [allowStopped, "unknown", { currentNodeID: "" }],
    [allowStopped, "faulted", { currentNodeID: "" }],
    [allowStopped, "healthy", { currentNodeID: "w1" }],
    ["always-allow", "healthy", { currentNodeID: "w2" }],
  ])("is not blocked permanently under %s if it is %s with %j", async (policy, health, status) => {
    expect(await blockers(policy, health, status)).toEqual([]);
  });
});

describe("a Longhorn replica that the drain policy evicts", () => {
  const [all, last] = ["block-for-eviction", "block-for-eviction-if-contains-last-replica"];
  const disks = { a: { path: "/var/mnt/a", allowScheduling: true } };
  const node = (name: string, spec = {}) =>
    named(name, { spec: { allowScheduling: true, disks, ...spec } });
  const sharing = named("replica-soft-anti-affinity", { value: "true" });

  /** The remedies for the drain of w1, in a cluster of w1, w2 and any further nodes. */
  async function remedies(policy: string, holders: string[], more: Objects = {}, spec = {}) {
    const objects = {
      settings: [named("node-drain-policy", { value: policy }), ...(more.settings ?? [])],
      volumes: [{ ...volume("a", "healthy"), spec: { numberOfReplicas: holders.length, ...spec } }],
      replicas: holders.map((nodeID) => ({ spec: { volumeName: "a", nodeID, healthyAt: now } })),
      nodes: [...holders.map((name) => node(name)), ...(more.nodes ?? [])],
    };
    const pods = { kind: "full" as const, evicted: [], staying: [], listPinned };
    return (await findDrainBlockers(apiWith(objects), "w1", pods)).map(({ remedy }) => remedy);
  }

  test.each<[string, Objects, object?]>([
    ["every node has a replica", {}],
    ["the spare node is disabled", { nodes: [node("w3", { allowScheduling: false })] }],
    ["the spare node has no disk", { nodes: [node("w3", { disks: {} })] }],
    [
      "the spare node's disk is disabled",
      { nodes: [node("w3", { disks: { a: { ...disks.a, allowScheduling: false } } })] },
    ],
    [
      "the volume forbids sharing a node",
      { settings: [sharing] },
      { replicaSoftAntiAffinity: "disabled" },
    ],
  ])("blocks the drain if %s", async (_, more, spec) => {
    expect(await remedies(all, ["w1", "w2"], more, spec)).toEqual([expect.stringContaining(last)]);
  });

  test("blocks the drain if it is the last one, on the only node with a disk", async () => {
    expect(await remedies(last, ["w1"])).toEqual([expect.stringContaining("replica-is-stopped")]);
  });

  test.each<[string, string, Objects, object?]>([
    ["there is a spare node", all, { nodes: [node("w3")] }],
    ["replicas may share a node", all, { settings: [sharing] }],
    ["this volume's replicas may share a node", all, {}, { replicaSoftAntiAffinity: "enabled" }],
    ["the volume has a replica too many", all, {}, { numberOfReplicas: 1 }],
    ["only a last replica has to move", last, {}],
  ])("does not block the drain if %s", async (_, policy, more, spec) => {
    expect(await remedies(policy, ["w1", "w2"], more, spec)).toEqual([]);
  });
});

describe("Longhorn's purge of snapshots", () => {
  const problemWith = async (status: object) => {
    const volumes = [volume("a", "degraded", { actualSize: 2 ** 30 })];
    const engine = {
      spec: { volumeName: "a" },
      status: { replicaModeMap: { x: "RW" }, ...status },
    };
    return (await awaited(apiWith({ volumes, engines: [engine] })))[0];
  };
  const purging = (progress: number) => ({
    currentReplicaAddressMap: { x: "192.0.2.1:10000", y: "192.0.2.2:10000" },
    purgeStatus: { "tcp://192.0.2.1:10000": { isPurging: true, progress } },
  });

  test("is a part of the rebuild, whose remaining work falls in both stages", async () => {
    const stages = [purging(10), purging(90), { replicaModeMap: { x: "RW", y: "WO" } }];
    const problems = await Promise.all(stages.map(problemWith));
    expect(problems.map((each) => each?.type)).toEqual(Array(3).fill("RebuildsFinished"));
    const remaining = problems.map((each) => Math.round((10 * (each?.remaining ?? 0)) / 2 ** 30));
    expect(remaining).toEqual([19, 11, 10]);
  });

  test.each([
    ["no replica waits for it", { currentReplicaAddressMap: { x: "192.0.2.1:10000" } }],
    ["it has ended", { purgeStatus: { "tcp://192.0.2.1:10000": { isPurging: false } } }],
  ])("is no rebuild if %s", async (_, status) => {
    expect(await problemWith({ ...purging(10), ...status })).toMatchObject({
      reason: "NotRebuilding",
    });
  });
});

describe("an erasure-coded Longhorn volume", () => {
  const dataLayout = { type: "sharded", mode: "erasureCoding", dataChunks: 2, parityChunks: 2 };
  const problemsWith = (robustness: string, statuses: object[], status = {}) => {
    const volumes = [
      { ...volume("a", robustness, status), spec: { numberOfReplicas: 1, dataLayout } },
    ];
    const shards = statuses.map((status) => ({ spec: { shardGroupName: "a" }, status }));
    return awaited(apiWith({ volumes, shards }));
  };
  const normal = { state: "normal" };

  test.each([
    ["degraded", { state: "replacing", rebuildProgress: 50 }],
    ["degraded", { state: "failed" }],
    ["healthy", { state: "replacing" }],
  ])(
    "that is %s with a shard %j is rebuilding, which no override accepts",
    async (health, shard) => {
      const problems = await problemsWith(health, [normal, normal, normal, shard]);
      expect(problems).toMatchObject([{ type: "RebuildsFinished" }]);
      expect(withoutAllowed(problems, ["longhorn/a=4"])).toEqual(problems);
    },
  );

  test("shows the progress of its shard", async () => {
    const remainingAt = async (rebuildProgress: number) =>
      (await problemsWith("degraded", [{ state: "replacing", rebuildProgress }]))[0]?.remaining ??
      0;
    expect(await remainingAt(60)).toBeLessThan(await remainingAt(50));
  });

  test("counts the shards that find no node", async () => {
    const conditions = [{ type: "Scheduled", status: "False" }];
    const problems = await problemsWith("degraded", [normal, normal], { conditions });
    expect(problems.map(nameOfFault)).toEqual(["longhorn/a=2"]);
  });

  test("is not waited for while all its shards work", async () => {
    expect(await problemsWith("healthy", Array(4).fill(normal))).toEqual([]);
  });

  test("is the only reason to list shards, which an older Longhorn does not know", async () => {
    const paths: string[] = [];
    await problemsIn(apiWith({ volumes: [volume("a", "degraded")] }, paths));
    expect(paths.join()).not.toContain("shards");
  });
});

test.each<[string, Objects]>([
  [
    "ceph/ns/ceph/PG_DEGRADED=36",
    ceph({
      details: {
        PG_DEGRADED: {
          message:
            "Degraded data redundancy: 12/345 objects degraded (3.478%), 4 pgs degraded, 32 pgs undersized",
        },
      },
    }),
  ],
  [
    "longhorn/a=2",
    {
      volumes: [{ ...volume("a", "degraded"), spec: { numberOfReplicas: 3 } }],
      engines: [{ spec: { volumeName: "a" }, status: { replicaModeMap: { r1: "RW", r2: "ERR" } } }],
    },
  ],
  ["cloudnativepg/ns/pg=2", postgres(3, 1)],
])("%s states its size", async (name, objects) => {
  expect((await awaited(apiWith(objects))).map(nameOfFault)).toEqual([name]);
});

describe("whether storage holds up a reboot", () => {
  const withoutStatus = (spec: object) => [named("a", { spec })];

  // biome-ignore format: a table
  test.each<[string, boolean, Objects]>([
    ["a healthy Longhorn volume",                  false, { volumes: [volume("a", "healthy")] }],
    ["a degraded Longhorn volume",                 true,  { volumes: [volume("a", "degraded")] }],
    // Longhorn reports no health for a detached volume, which is a documented limit. The drain still
    // refuses a volume's last replica.
    ["a Longhorn volume of unknown health",        false, { volumes: [volume("a", "unknown")] }],
    ["a Longhorn volume that is being created",    false, { volumes: withoutStatus({}) }],
    ["a healthy Ceph",                             false, ceph({ health: "HEALTH_OK" })],
    ["a degraded Ceph",                            true,  cephCheck("PG_DEGRADED")],
    ["a Ceph that Rook cannot query",              true,  cephCheck("error")],
    ["a Ceph without a status",                    true,  { cephclusters: withoutStatus({}) }],
    ["a PostgreSQL cluster that is ready",         false, postgres(2, 2)],
    ["a PostgreSQL cluster that lacks an instance", true, postgres(2, 1)],
    ["a PostgreSQL cluster without a status",      true,  { clusters: withoutStatus({ instances: 2 }) }],
  ])("%s: %s", async (_, expected, objects) => {
    expect((await problemsIn(apiWith(objects))).length > 0).toBe(expected);
  });

  test.each(["/apis", "volumes", "cephclusters", "clusters"])(
    "no answer for %s is an error, and not a healthy system",
    async (suffix) => {
      const api = apiWith({ volumes: [], cephclusters: [], clusters: [] });
      const get = (path: string) =>
        path.endsWith(suffix) ? Promise.reject(new Error("no answer")) : api.get(path);
      await expect(problemsIn({ get } as KubernetesClient)).rejects.toThrow("no answer");
    },
  );
});

test.each([
  ["block-for-eviction", "", "w1 still holds a replica of a", Infinity],
  ["block-for-eviction-if-contains-last-replica", "w1", "w1 still has a attached", 0],
  ["always-allow", "w2", "w1 still has a protected instance manager", 0],
])("Longhorn explains its budget under %s", async (value, currentNodeID, fact, delaySeconds) => {
  const api = apiWith({
    settings: [named("node-drain-policy", { value })],
    volumes: [volume("a", "healthy", { currentNodeID })],
    replicas: ["w1", "w2"].map((nodeID) => ({ spec: { volumeName: "a", nodeID, healthyAt: now } })),
  });
  const budget = { ...named("instance-manager", {}), spec: {} };
  const refusal = await longhorn.budgets.explain(listerFor(api, longhorn), budget, "w1");
  expect(refusal).toMatchObject({ fact, delaySeconds });
});

test("Longhorn's budget is explained by a last replica that runs again", async () => {
  const api = apiWith({
    settings: [named("node-drain-policy", { value: "allow-if-replica-is-stopped" })],
    volumes: [volume("a", "healthy", { currentNodeID: "w2" }), volume("stopped", "unknown")],
    replicas: ["a", "stopped"].map((volumeName) => ({
      spec: { volumeName, nodeID: "w1", healthyAt: now },
    })),
  });
  const budget = { ...named("instance-manager", {}), spec: {} };
  expect(await longhorn.budgets.explain(listerFor(api, longhorn), budget, "w1")).toMatchObject({
    fact: "w1 still holds the last replica of a",
    remedy: expect.stringContaining("stop the pod that uses it"),
  });
});
