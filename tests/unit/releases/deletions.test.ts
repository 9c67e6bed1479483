/** What a Helm upgrade may delete without an override. */
import { expect, test } from "vitest";
import type { KubernetesObject } from "../../../lib/config/apps/types.ts";
import type { AppsApi } from "../../../lib/releases/api.ts";
import { judgeObjectChange } from "../../../lib/releases/dry-run.ts";
import { httpError } from "./fixtures.ts";

/** @param type - `<apiVersion>/<kind>`. */
function objectOf(type: string, spec?: object): KubernetesObject {
  const [, apiVersion = "", kind = ""] = /(.*)\/(.*)/.exec(type) ?? [];
  return { apiVersion, kind, metadata: { name: "one", namespace: "apps" }, spec };
}

/** An API server that has one object, and one claim that belongs to the object `claimOwner`. */
function apiWith(object: KubernetesObject, claimOwner = "other", failing = /^$/): AppsApi {
  const find = async (path: string) => {
    if (failing.test(path)) throw httpError(500);
    if (path.endsWith("/one")) return { ...object, metadata: { ...object.metadata, uid: "one" } };
    if (path.endsWith("/persistentvolumeclaims"))
      return { items: [{ metadata: { ownerReferences: [{ uid: claimOwner }] } }] };
    return { resources: [{ name: "objects", kind: object.kind, namespaced: true }] };
  };
  return { find, get: find, request: async () => ({}) } as AppsApi;
}

const verdictOn = async (object: KubernetesObject, api = apiWith(object)) =>
  (await judgeObjectChange(api, { type: "deletes", object })).type;

const kustomization = "kustomize.toolkit.fluxcd.io/v1/Kustomization";
const retention = (policy: object) => ({ persistentVolumeClaimRetentionPolicy: policy });

test.each<[string, object?]>([
  ["postgresql.cnpg.io/v1/Cluster"],
  ["ceph.rook.io/v1/CephFilesystem"],
  ["helm.toolkit.fluxcd.io/v2/HelmRelease"],
  ["snapshot.storage.k8s.io/v1/VolumeSnapshot"],
  ["unknown.example.com/v1/Certificate"],
  [kustomization, { prune: true }],
  [kustomization, { prune: false, deletionPolicy: "Delete" }],
  ["apps/v1/StatefulSet", retention({ whenDeleted: "Delete" })],
  ["monitoring.coreos.com/v1/Prometheus", retention({ whenDeleted: "Delete" })],
  ["v1/PersistentVolume", { persistentVolumeReclaimPolicy: "Delete" }],
])("deleting a %s with %j may lose data", async (type, spec) => {
  expect(await verdictOn(objectOf(type, spec))).toBe("loses data");
});

test.each<[string, object?]>([
  ["v1/Service"],
  ["policy/v1/PodDisruptionBudget"],
  ["cert-manager.io/v1/Certificate"],
  ["monitoring.coreos.com/v1/ServiceMonitor"],
  ["gateway.networking.k8s.io/v1/HTTPRoute"],
  [kustomization, { prune: false }],
  [kustomization, { prune: true, deletionPolicy: "Orphan" }],
  ["apps/v1/StatefulSet", retention({ whenDeleted: "Retain" })],
  ["v1/PersistentVolume", { persistentVolumeReclaimPolicy: "Retain" }],
])("deleting a %s with %j passes", async (type, spec) => {
  expect(await verdictOn(objectOf(type, spec))).toBe("passes");
});

test("the live object decides, and not the chart's manifest", async () => {
  const live = objectOf(kustomization, { prune: true });
  const declared = objectOf(kustomization, { prune: false });
  expect(await verdictOn(declared, apiWith(live))).toBe("loses data");
});

test("a harmless kind loses data if it owns a claim", async () => {
  const object = objectOf("v1/ConfigMap");
  expect(await verdictOn(object, apiWith(object, "one"))).toBe("loses data");
});

test.each([/\/one$/, /claims$/])("a deletion does not pass if %s cannot be read", async (path) => {
  const object = objectOf("apps/v1/StatefulSet");
  expect(await verdictOn(object, apiWith(object, "other", path))).toBe("loses data");
});

test.each([
  [2, "Delete", "loses data"],
  [3, "Delete", "passes"],
  [2, "Retain", "passes"],
  [undefined, "Delete", "loses data"],
])("going from 3 replicas to %s with whenScaled: %s %s", async (count, whenScaled, expected) => {
  const withReplicas = (replicas?: number) =>
    objectOf("apps/v1/StatefulSet", { replicas, ...retention({ whenScaled }) });
  const change = { type: "changes", before: withReplicas(3), object: withReplicas(count) } as const;
  expect((await judgeObjectChange(apiWith(change.before), change)).type).toBe(expected);
});
