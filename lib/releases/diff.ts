/**
 * Compares two renderings of a chart. Messages show only the objects' names, because any object may
 * hold a password or a certificate that the chart has generated.
 */

import { isDeepStrictEqual } from "node:util";
import semver from "semver";
import { identityOf, type KubernetesObject } from "../config/apps/types.ts";
import { oneLine } from "../util/lines.ts";

/** An object that an upgrade creates, changes or deletes. Its namespace is filled in. */
export type ObjectChange =
  | { readonly type: "creates" | "deletes"; readonly object: KubernetesObject }
  | {
      /** `restarts` changes a workload's pod template, so that Kubernetes replaces its pods. */
      readonly type: "changes" | "restarts";
      readonly object: KubernetesObject;
      readonly before: KubernetesObject;
    };

/** Kinds that have no namespace. Some charts set one anyway, which the API server ignores. */
const clusterKinds =
  /^(CustomResourceDefinition|Namespace|PersistentVolume|APIService|ClusterRole(Binding)?|\w+WebhookConfiguration)$/;

/**
 * Lists what Helm does to get from one set of objects to another.
 *
 * @param namespace - The release's namespace, which is the default for its objects.
 */
export function compareObjects(
  deployed: readonly KubernetesObject[],
  rendered: readonly KubernetesObject[],
  namespace: string,
): ObjectChange[] {
  const byIdentity = (objects: readonly KubernetesObject[]) =>
    new Map(
      objects.map((each) => inNamespace(each, namespace)).map((each) => [identityOf(each), each]),
    );
  const [old, next] = [byIdentity(deployed), byIdentity(rendered)];
  return [...new Map([...old, ...next])].flatMap(([id, object]): ObjectChange[] => {
    const before = old.get(id);
    if (!before) return [{ type: "creates", object }];
    if (!next.has(id)) return [{ type: "deletes", object }];
    if (isDeepStrictEqual(before, object)) return [];
    return [{ type: replacesPods(before, object) ? "restarts" : "changes", object, before }];
  });
}

/** Returns an object with the namespace that it gets in a release. */
export function inNamespace(object: KubernetesObject, ofRelease: string): KubernetesObject {
  const { kind, metadata } = object;
  const namespace = clusterKinds.test(kind) ? undefined : metadata.namespace || ofRelease;
  return { ...object, metadata: { ...metadata, namespace } };
}

/** Whether Kubernetes replaces a workload's pods when it changes in this way. */
export function replacesPods(before: KubernetesObject, after: KubernetesObject): boolean {
  type Spec = { template?: object; updateStrategy?: { type?: string } } | undefined;
  const [old, next] = [before.spec as Spec, after.spec as Spec];
  return (
    ["Deployment", "StatefulSet", "DaemonSet"].includes(after.kind) &&
    next?.updateStrategy?.type !== "OnDelete" &&
    !isDeepStrictEqual(old?.template, next?.template)
  );
}

/** For example `DaemonSet cilium`. A namespace is shown only if it is not the release's. */
export function describeObject({ kind, metadata }: KubernetesObject, ofRelease: string): string {
  const { namespace = ofRelease, name } = metadata;
  return oneLine(`${kind} ${namespace === ofRelease ? "" : `${namespace}/`}${name}`);
}

/**
 * Warns if Cilium would skip a minor version. Returns undefined for any other change.
 *
 * @see https://docs.cilium.io/en/stable/operations/upgrade/
 */
export function findSkippedMinor(chart: string, from: string, to: string): string | undefined {
  const [old, next] = [semver.parse(from), semver.parse(to)];
  if (chart !== "cilium" || !old || old.major !== next?.major) return undefined;
  if (Math.abs(next.minor - old.minor) <= 1) return undefined;
  const between = `${old.major}.${old.minor + Math.sign(next.minor - old.minor)}`;
  return (
    `Cilium supports changing only one minor version at a time, but this goes from ${from} to ` +
    `${to}. Go to the newest ${between} version first.`
  );
}
