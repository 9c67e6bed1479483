/**
 * Compares the objects of a managed release with the manifest of its deployed revision, and finds
 * out whether an upgrade would put them back. It changes nothing. drift-repair.ts decides what follows.
 */

import { createHash } from "node:crypto";
import pMap from "p-map";
import { decodeRevision, type Revision } from "../clients/helm/revisions.ts";
import { findCollection } from "../clients/kubernetes/discovery.ts";
import { parseRendered } from "../config/apps/rendered.ts";
import { identityOf, type KubernetesObject } from "../config/apps/types.ts";
import { attempt, orUnknown } from "../rollout/model/wait.ts";
import { RetryableError } from "../util/errors.ts";
import { oneLine } from "../util/lines.ts";
import type { AppsApi } from "./api.ts";
import { compareObjects, describeObject, inNamespace, replacesPods } from "./diff.ts";
import { isRejection } from "./dry-run.ts";
import { type EditedField, findEditedFields, isPerson } from "./edited-fields.ts";
import { findObject, isBuiltIn, type LiveManifest } from "./objects.ts";

/** An object that was deleted or edited by hand. It holds no values. */
export interface DriftedObject {
  /** For example `DaemonSet cilium`. */
  readonly object: string;
  /** What putting it back does. */
  readonly type: "creates" | "changes" | "restarts";
  /** The edited fields. Empty if the object was deleted. */
  readonly paths: readonly string[];
  /**
   * Digests of the differences that have no time, such as a deletion. An upgrade stores them in its
   * revision's description, so that a difference which comes back does not cause another upgrade.
   */
  readonly marks: readonly string[];
  /**
   * What an upgrade does about it.
   *
   * - `restores`: it puts the object back.
   * - `restored-before`: the last upgrade did so, and a program may have undone that.
   * - `ignores`: nothing. Helm patches a custom resource only where two revisions differ.
   * - `fails`: the API server rejects it.
   * - `risks-data`: it would create an empty volume or a new password, or remove a replica.
   */
  readonly upgrade: "restores" | "restored-before" | "ignores" | "fails" | "risks-data";
}

/** How a release's objects differ from its deployed revision. */
export interface Drift {
  readonly objects: readonly DriftedObject[];
  /** The objects that could not be compared, such as `DaemonSet cilium`. */
  readonly unread: readonly string[];
}

/** What is known about the last upgrade. */
interface LastUpgrade {
  readonly namespace: string;
  readonly description: string;
  /** When Helm marked the revision as deployed, after its hooks, by the API server's clock. */
  readonly time: string;
}

/** Kinds whose new object lacks what the deleted object held. */
const dataKinds = /^(Secret|PersistentVolume(Claim)?|Namespace|CustomResourceDefinition)$/;

/**
 * Reads each object of a revision once. Only an object that differs costs further requests.
 *
 * @param wanted - The objects to compare with, instead of the revision's own.
 * @throws {YAMLError} If only Helm can parse the revision's manifest.
 */
export async function findDrift(
  client: AppsApi,
  deployed: Revision,
  wanted?: readonly KubernetesObject[],
): Promise<Drift> {
  const { namespace, manifest = "", info } = decodeRevision(deployed);
  const times = (deployed.metadata.managedFields ?? []).map(({ time = "" }) => time);
  const last = { namespace, description: info?.description ?? "", time: times.sort().at(-1) ?? "" };
  const api = withCachedReads(client);
  const unread: string[] = [];
  const compare = async (object: KubernetesObject) => {
    const drifted = await orUnknown(compareObject(api, object, last));
    if (!drifted) unread.push(describeObject(object, namespace));
    return drifted ?? [];
  };
  const objects = await pMap(wanted ?? lastingObjectsIn(manifest, namespace), compare, {
    concurrency: 8,
  });
  return { objects: objects.flat(), unread: unread.sort() };
}

/**
 * Names those of a revision's objects that do not exist.
 *
 * @throws {YAMLError} If only Helm can parse the revision's manifest.
 */
export async function findLost(
  client: AppsApi,
  deployed: Revision,
  isSelected: (object: KubernetesObject) => boolean,
): Promise<string[]> {
  const { namespace, manifest = "" } = decodeRevision(deployed);
  const api = withCachedReads(client);
  const nameIfLost = async (object: KubernetesObject) =>
    (await findObject(api, object)) ? [] : [describeObject(object, namespace)];
  const objects = lastingObjectsIn(manifest, namespace).filter(isSelected);
  return (await pMap(objects, nameIfLost, { concurrency: 8 })).flat();
}

/**
 * Selects the manual edits that an upgrade to these objects would undo. An edit is kept if the new
 * objects have it too. A deletion counts as preparation if the object's manifest changes, because
 * only a new object can get another value in an immutable field.
 */
export async function selectUndone(
  api: AppsApi,
  deployed: Revision,
  edits: readonly DriftedObject[],
  rendered: readonly KubernetesObject[],
): Promise<DriftedObject[]> {
  const { namespace, manifest = "" } = decodeRevision(deployed);
  const nameOf = (object: KubernetesObject) => describeObject(object, namespace);
  const wanted = rendered
    .map((object) => inNamespace(object, namespace))
    .filter((each) => edits.some(({ object }) => object === nameOf(each)));
  const changed = compareObjects(lastingObjectsIn(manifest, namespace), wanted, namespace).map(
    ({ object }) => nameOf(object),
  );
  const { objects, unread } = await findDrift(api, deployed, wanted);
  return edits.flatMap((edit) => {
    if (edit.type === "creates") return changed.includes(edit.object) ? [] : edit;
    if (unread.includes(edit.object)) return edit;
    const remaining = objects.find(({ object }) => object === edit.object)?.paths ?? [];
    const paths = edit.paths.filter((path) => remaining.includes(path));
    return paths.length > 0 ? { ...edit, paths } : [];
  });
}

/** Returns the objects of a revision's manifest that should exist. */
export function lastingObjectsIn(manifest: string, namespace: string): KubernetesObject[] {
  // A chart's CRDs may have megabytes of schemas, which would take seconds to parse.
  const withoutSchema = (document: string) =>
    /^kind: CustomResourceDefinition$/m.test(document)
      ? document.replace(/^spec:\n(?:[ #].*\n|\n)*/m, "")
      : document;
  const documents = manifest.split(/^(?=---(?:\s|$))/m).map(withoutSchema);
  // Kubernetes may delete a Job or a Pod once it has finished. Hooks are not in the manifest.
  return parseRendered(documents.join(""))
    .map(({ object }) => inNamespace(object, namespace))
    .filter(({ kind, metadata }) => kind !== "Job" && kind !== "Pod" && metadata.name);
}

/** Most objects share the discovery document of their API version. */
function withCachedReads(api: AppsApi): AppsApi {
  const answers = new Map<string, Promise<unknown>>();
  return {
    get: (...args) => api.get(...args),
    request: (...args) => api.request(...args),
    find<T>(...[path, options]: Parameters<AppsApi["find"]>) {
      const answer = answers.getOrInsertComputed(path, () => api.find(path, options));
      return answer as Promise<T | undefined>;
    },
  };
}

/** @throws {RetryableError} If the object cannot be read, or its repair cannot be tried. */
async function compareObject(
  api: AppsApi,
  wanted: KubernetesObject,
  last: LastUpgrade,
): Promise<DriftedObject[]> {
  const object = describeObject(wanted, last.namespace);
  const markOf = (path: string) =>
    createHash("sha256")
      .update(`${identityOf(wanted)} ${path}`)
      .digest("hex")
      .slice(0, 8);
  const isKnown = (mark: string) => last.description.includes(mark);

  const found = await findObject(api, wanted);
  if (!found) {
    const mark = markOf("");
    const upgrade = await judgeCreation(api, wanted, isKnown(mark));
    return [{ object, type: "creates", paths: [], marks: [mark], upgrade }];
  }
  // Another API version may have other fields.
  if (found.live.apiVersion !== wanted.apiVersion) return [];

  const edit = await judgeEdit(api, wanted, found, last);
  if (edit.fields.length === 0) return [];
  const paths = edit.fields.map(({ path }) => oneLine(path));
  const marks = edit.fields.flatMap(({ path, time }) => (time ? [] : markOf(path)));
  const isBack = marks.length === paths.length && marks.every(isKnown);
  const upgrade = edit.upgrade === "restores" && isBack ? "restored-before" : edit.upgrade;
  const type = edit.restarts ? "restarts" : "changes";
  return [{ object, type, paths, marks, upgrade }];
}

async function judgeCreation(
  api: AppsApi,
  wanted: KubernetesObject,
  wasRestored: boolean,
): Promise<DriftedObject["upgrade"]> {
  if (!(await findCollection(api, wanted))) return "fails";
  if (dataKinds.test(wanted.kind)) return "risks-data";
  return wasRestored ? "restored-before" : "restores";
}

/**
 * Finds an object's edited fields. For a built-in kind, Helm sends a strategic merge patch from the
 * live object to the manifest. A dry run of that patch shows which fields really come back, after
 * defaulting, normalization and webhooks. The other differences do not count.
 *
 * @see `createPatch` in https://github.com/helm/helm/blob/main/pkg/kube/client.go
 */
async function judgeEdit(
  api: AppsApi,
  wanted: KubernetesObject,
  { path, live }: { path: string; live: LiveManifest },
  last: LastUpgrade,
): Promise<{ fields: EditedField[]; upgrade: DriftedObject["upgrade"]; restarts?: boolean }> {
  const all = findEditedFields(wanted, live);
  const isChanged = ({ type }: EditedField) => type === "changed";
  // Helm does not have the type of an APIService either.
  if (!isBuiltIn(wanted) || wanted.kind === "APIService")
    return { fields: all.filter(isChanged), upgrade: "ignores" };

  const isReplicas = (field: EditedField) => field.path === "spec.replicas";
  const isScaled = all.some(isReplicas) && (await hasAutoscaler(api, wanted));
  // An edit that is older than the end of the last upgrade was made by one of the chart's hooks.
  const suspects = all.filter(
    (field) => (!field.time || field.time > last.time) && !(isScaled && isReplicas(field)),
  );
  if (suspects.length === 0) return { fields: [], upgrade: "restores" };

  const patch = { method: "PATCH", patchType: "strategic-merge-patch+json" } as const;
  const editsPorts = suspects.some((field) => /\.ports\b/.test(field.path));
  const body = editsPorts ? wanted : withoutPorts(wanted);
  const restored = await attempt(
    api.request<KubernetesObject>(`${path}?dryRun=All`, { ...patch, body, verbatim: true }),
  );
  if (restored instanceof RetryableError) {
    if (!isRejection(restored)) throw restored;
    // A swapped port or probe shows only as a removal. But so does a field that the server drops.
    const isTouched = live.metadata.managedFields?.some(isPerson);
    return { fields: isTouched ? suspects : [], upgrade: "fails" };
  }
  const confirmed = findEditedFields(restored, live).map((field) => field.path);
  const replicasOf = ({ spec }: KubernetesObject) => (spec as { replicas?: number }).replicas ?? 1;
  const losesReplica = wanted.kind === "StatefulSet" && replicasOf(restored) < replicasOf(live);
  return {
    fields: suspects.filter((field) => confirmed.includes(field.path)),
    upgrade: losesReplica ? "risks-data" : "restores",
    restarts: replacesPods(live, restored),
  };
}

/**
 * Removes the ports of a Service or of a workload's containers. Helm's patch leaves unchanged ports
 * out too. A patch merges ports by number alone, so it would mix up DNS's 53/UDP and 53/TCP.
 */
function withoutPorts(object: KubernetesObject): KubernetesObject {
  const areMerged = (ports: unknown) =>
    Array.isArray(ports) && (object.kind === "Service" || ports.some((it) => it?.containerPort));
  return JSON.parse(JSON.stringify(object), (key, value) =>
    key === "ports" && areMerged(value) ? undefined : value,
  );
}

async function hasAutoscaler(api: AppsApi, { kind, metadata }: KubernetesObject) {
  type List = { items: { spec: { scaleTargetRef: { kind: string; name: string } } }[] };
  const namespace = encodeURIComponent(String(metadata.namespace));
  const list = await api.find<List>(
    `/apis/autoscaling/v2/namespaces/${namespace}/horizontalpodautoscalers`,
  );
  return (list?.items ?? []).some(
    ({ spec: { scaleTargetRef: target } }) => target.kind === kind && target.name === metadata.name,
  );
}
