import { describe, expect, test } from "vitest";
import type { KubernetesClient } from "../../../../lib/clients/kubernetes/client.ts";
import type { Pod } from "../../../../lib/clients/kubernetes/types.ts";
import type { ReadContext } from "../../../../lib/rollout/model/context.ts";
import {
  describeStorageProblems,
  findDrainBlockers,
  findLastReplicas,
  storageSystems,
} from "../../../../lib/rollout/observe/storage/checks.ts";

/** Kubernetes objects by resource name, such as `volumes`. */
type Objects = Record<string, object[]>;

const now = "2026-01-01T12:00:00Z";
const context = { clock: { now: () => Date.parse(now) / 1000 } } as ReadContext;

/** A fake API with these objects and one Ready node, w2. It records requests in `paths`. */
function apiWith(objects: Objects, paths: string[] = []): KubernetesClient {
  const installed = storageSystems.filter(({ plural }) => plural in objects);
  const get = async (path: string) => {
    paths.push(decodeURIComponent(path));
    if (path === "/apis") return { groups: installed.map(({ group }) => ({ name: group })) };
    if (path === "/api/v1/nodes") return { items: [named("w2", { status: pod().status })] };
    return { items: objects[/(\w+)\?/.exec(path)?.[1] ?? ""] ?? [] };
  };
  return { get } as KubernetesClient;
}

const named = (name: string, content: object, metadata = {}) => ({
  metadata: { name, namespace: "ns", ...metadata },
  ...content,
});
const volume = (name: string, robustness: string, status = {}) =>
  named(name, { status: { robustness, ...status } });
const replica = (nodeID: string, spec = {}) => ({
  spec: { volumeName: "a", nodeID, healthyAt: now, ...spec },
});
const ceph = (status: object) => ({
  cephclusters: [named("ceph", { spec: {}, status: { ceph: { lastChecked: now, ...status } } })],
});
const cephCheck = (name: string) => ceph({ details: { [name]: { message: name } } });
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
  expect(await describeStorageProblems(context, apiWith({}, paths), ["w1"])).toEqual([]);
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
  const unschedulable = volume("a", "degraded", {
    kubernetesStatus: { namespace: "media", pvcName: "photos" },
    conditions: [{ type: "Scheduled", status: "False", message: "no space" }],
  });

  test.each<[string, Objects]>([
    ["Longhorn: 2 volumes are rebuilding, 15 GiB left", rebuilding],
    [
      "Longhorn: media/photos is degraded and not rebuilding: no space",
      { ...rebuilding, volumes: [unschedulable] },
    ],
    ["Ceph: PG_DEGRADED", cephCheck("PG_DEGRADED")],
    ["Ceph: PG_AVAILABILITY", cephCheck("PG_AVAILABILITY")],
    ["Ceph: error", cephCheck("error")],
    ["Ceph: MON_DOWN", cephCheck("MON_DOWN")],
    ["Ceph: its health is HEALTH_ERR", ceph({ health: "HEALTH_ERR" })],
    [
      "Ceph: Rook has not checked it since 2026-01-01, or this computer's clock is ahead",
      ceph({ lastChecked: "2026-01-01" }),
    ],
    [
      "Ceph: Rook has not checked it since it was created",
      { cephclusters: [named("a", { spec: {} })] },
    ],
    ["CloudNativePG: ns/pg: 2 of 3 instances ready", postgres(3, 2)],
  ])("waits for %s", async (problem, objects) => {
    expect(await describeStorageProblems(context, apiWith(objects), [])).toEqual([problem]);
  });

  test.each<[string, Objects]>([
    ["detached or faulted volumes", { volumes: [volume("a", "unknown"), volume("b", "faulted")] }],
    ["Ceph's clock skew", cephCheck("MON_CLOCK_SKEW")],
    ["an external Ceph", { cephclusters: [named("a", { spec: { external: { enable: true } } })] }],
    ["a database whose instances are all ready", postgres(3, 3)],
    ["a hibernated database", postgres(3, 0, {}, { "cnpg.io/hibernation": "on" })],
  ])("does not wait for %s", async (_, objects) => {
    expect(await describeStorageProblems(context, apiWith(objects), [])).toEqual([]);
  });
});

test("a database with one instance blocks a drain, unless its PDB is disabled", async () => {
  const blockers = (objects: Objects) => findDrainBlockers(apiWith(objects), "w1", [pod("w1")]);
  expect((await blockers(postgres(1, 1))).join()).toContain(
    "Set instances: 2, or enablePDB: false",
  );
  expect(await blockers(postgres(1, 1, { enablePDB: false }))).toEqual([]);
  expect(await blockers(postgres(2, 2))).toEqual([]);
});

describe("the check whether w1 may hold the last replica of some data", () => {
  const longhorn = (...replicas: object[]) => ({ volumes: [volume("a", "unknown")], replicas });

  test.each<[string, boolean, Objects]>([
    ["a failed replica that can be salvaged", true, longhorn(replica("w1", { failedAt: now }))],
    [
      "a replica whose peer has failed",
      true,
      longhorn(replica("w1"), replica("w2", { failedAt: now })),
    ],
    [
      "a replica whose peer is being built",
      true,
      longhorn(replica("w1"), replica("w2", { healthyAt: "" })),
    ],
    ["a replica with a healthy peer", false, longhorn(replica("w1"), replica("w2"))],
    [
      "a pending OSD while data is unavailable",
      true,
      { ...cephCheck("PG_AVAILABILITY"), pods: [pod()] },
    ],
    [
      "an OSD while objects are unfound",
      true,
      { ...cephCheck("OBJECT_UNFOUND"), pods: [pod("w1")] },
    ],
    [
      "an OSD of an unreplicated pool",
      true,
      { ...cephCheck("POOL_NO_REDUNDANCY"), pods: [pod("w1")] },
    ],
    ["an OSD while Rook cannot query Ceph", true, { ...cephCheck("error"), pods: [pod("w1")] }],
    [
      "an OSD of a Ceph without a status",
      true,
      { cephclusters: [named("a", { spec: {} })], pods: [pod("w1")] },
    ],
    [
      "a healthy peer of another volume only",
      true,
      longhorn(replica("w1"), replica("w2", { volumeName: "b" })),
    ],
    ["a volume that is only on another node", false, longhorn(replica("w2", { failedAt: now }))],
    ["another node's OSD", false, { ...cephCheck("PG_AVAILABILITY"), pods: [pod("w2")] }],
    ["an OSD of a healthy Ceph", false, { ...ceph({}), pods: [pod("w1")] }],
    [
      "a database without a ready peer",
      true,
      { ...postgres(2, 0), pods: [pod(), pod("w2", "False")] },
    ],
    [
      "a database whose namesake in another namespace is ready",
      true,
      {
        ...postgres(1, 1),
        pods: [pod("w1"), { ...pod("w2"), metadata: { ...pod().metadata, namespace: "other" } }],
      },
    ],
    ["a database with a ready peer", false, { ...postgres(2, 2), pods: [pod("w1"), pod("w2")] }],
  ])("with %s: %s", async (_, expected, objects) => {
    expect((await findLastReplicas(apiWith(objects), "w1")).length > 0).toBe(expected);
  });

  test("includes volumes labelled phoebe.dev/ignore, unlike the health check", async () => {
    const paths: string[] = [];
    await findLastReplicas(apiWith(longhorn(), paths), "w1");
    expect(paths.join()).not.toContain("ignore");
    await describeStorageProblems(context, apiWith(longhorn(), paths), []);
    expect(paths.at(-1)).toContain("!phoebe.dev/ignore");
  });
});
