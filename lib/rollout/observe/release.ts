/** Reads the workloads of a Helm release. health/release.ts decides whether they are rolled out. */

import { isDeepStrictEqual } from "node:util";
import { decodeRevision, listRevisions } from "../../clients/helm/revisions.ts";
import type { KubernetesClient } from "../../clients/kubernetes/client.ts";
import type { Pod } from "../../clients/kubernetes/types.ts";
import { parseRendered } from "../../config/apps/rendered.ts";
import { isObjectName, isWorkloadName } from "../../util/object-names.ts";
import type { ReleaseWorkload } from "../health/release.ts";
import {
  type Controller,
  controllerKinds,
  namespacedNameOf,
  ownerOf,
  releaseOf,
} from "../health/workloads.ts";
import type { ReadContext } from "../model/context.ts";
import { controllerOf } from "../model/pods.ts";
import { listItems, listNodes, withApi } from "./kubernetes.ts";

/** One version of a workload's pod template: a ReplicaSet or a ControllerRevision. */
export interface TemplateRevision {
  readonly metadata: Pick<Pod["metadata"], "name" | "labels" | "annotations"> & {
    readonly ownerReferences?: readonly { readonly uid: string }[];
  };
  /** Only a ReplicaSet has this. */
  readonly spec?: Partial<Controller["spec"]>;
  /** Only a ControllerRevision has these two. */
  readonly revision?: number;
  readonly data?: { readonly spec?: Partial<Controller["spec"]> };
}

const numberOf = ({ revision, metadata }: TemplateRevision) =>
  revision ?? Number(metadata.annotations?.["deployment.kubernetes.io/revision"] ?? 0);

/** Returns a Deployment's or a ReplicaSet's template, without the label that only the latter has. */
function withoutHash({ spec }: Pick<TemplateRevision, "spec">) {
  const { metadata, ...rest } = spec?.template ?? {};
  const labels = { ...metadata?.labels, "pod-template-hash": "" };
  return { ...rest, metadata: { ...metadata, labels } };
}

/**
 * Whether a workload's controller counts a pod as updated. Each kind has its own rule.
 *
 * @param revisions - The workload's own, the newest first. A controller gives the highest number to
 *   the revision that it selects.
 * @see `IsPodUpdated`, `FindNewReplicaSet` and `getPodRevision` in Kubernetes's pkg/controller
 */
function isUpToDate(pod: Pod, { kind, object }: Workload, revisions: readonly TemplateRevision[]) {
  const { labels = {} } = pod.metadata;
  const hasLabel = (key: string, value?: string) => value !== undefined && labels[key] === value;
  const hash = "controller-revision-hash";
  if (kind === "StatefulSet") return hasLabel(hash, object.status?.updateRevision);
  if (kind === "Deployment") {
    // A Deployment that is paused, or is recreating its pods, has no ReplicaSet for its template.
    const current = revisions.find((each) =>
      isDeepStrictEqual(withoutHash(each), withoutHash(object)),
    );
    return current !== undefined && controllerOf(pod)?.name === current.metadata.name;
  }
  // A new version of Kubernetes may give an unchanged template a new revision, as 1.34 does. The
  // pods then stay, because their generation still matches.
  const generation = object.metadata.annotations?.["deprecated.daemonset.template.generation"];
  return (
    hasLabel(hash, revisions[0]?.metadata.labels?.[hash]) ||
    hasLabel("pod-template-generation", generation)
  );
}

type Workload = Pick<ReleaseWorkload, "kind" | "object">;

/**
 * Lists a release's workloads with their pods.
 *
 * @param release - `<namespace>/<release>`, or the name of an object (util/object-names.ts).
 * @throws {ClientError} If a request fails.
 */
export async function listReleaseWorkloads(
  api: KubernetesClient,
  release: string,
): Promise<ReleaseWorkload[]> {
  if (isObjectName(release) && !isWorkloadName(release)) return [];
  const all = await listControllers(api, "/apis/apps/v1");
  const own = all.filter(
    ({ kind, object }) =>
      releaseOf(object) === release || `${kind}.apps/${namespacedNameOf(object)}` === release,
  );
  const workloads = [...own, ...(await selectInOtherNamespaces(api, release, all))];
  const byNamespace = Map.groupBy(workloads, ({ object }) => object.metadata.namespace ?? "");
  const lists = await Promise.all([...byNamespace].map((group) => withPods(api, ...group)));
  return lists.flat().map((workload) => ({ ...workload, release }));
}

/**
 * Selects the workloads that a release's chart has put outside the release's namespace. Any tenant
 * can give a workload Helm's annotations, so Helm's record of the release has to list it too.
 */
async function selectInOtherNamespaces(
  api: KubernetesClient,
  release: string,
  workloads: readonly Workload[],
): Promise<Workload[]> {
  const [namespace = "", name = ""] = release.split("/");
  const claimed = workloads.filter(
    ({ object: { metadata } }) =>
      metadata.namespace !== namespace &&
      metadata.annotations?.["meta.helm.sh/release-namespace"] === namespace &&
      metadata.annotations["meta.helm.sh/release-name"] === name,
  );
  const [newest] = claimed.length > 0 ? await listRevisions(api, { namespace, name }) : [];
  const rendered = newest ? parseRendered(decodeRevision(newest).manifest ?? "", "apps/v1") : [];
  return claimed.filter(({ kind, object: { metadata } }) =>
    rendered.some(
      ({ object }) =>
        object.kind === kind &&
        object.metadata.namespace === metadata.namespace &&
        object.metadata.name === metadata.name,
    ),
  );
}

/** Lists some of a namespace's workloads with their pods. @throws {ClientError} If a request fails. */
export async function listWorkloadsIn(
  api: KubernetesClient,
  namespace: string,
  isSelected: (workload: Workload) => boolean,
): Promise<ReleaseWorkload[]> {
  const all = await listControllers(api, appsPathOf(namespace));
  return withPods(api, namespace, all.filter(isSelected));
}

const appsPathOf = (namespace: string): string => `/apis/apps/v1/namespaces/${namespace}`;

async function listControllers(api: KubernetesClient, path: string): Promise<Workload[]> {
  const lists = controllerKinds.map(async (kind) => {
    const objects = await listItems<Controller>(api, `${path}/${kind.toLowerCase()}s`);
    return objects.map((object) => ({ kind, object }));
  });
  return (await Promise.all(lists)).flat();
}

/** Adds their pods to workloads of one namespace. @throws {ClientError} If a request fails. */
export async function withPods(
  api: KubernetesClient,
  namespace: string,
  workloads: readonly Workload[],
): Promise<ReleaseWorkload[]> {
  // Read these later, so that they are at least as recent as the workloads' statuses.
  const [allPods, ...revisions] = await Promise.all([
    listItems<Pod>(api, `/api/v1/namespaces/${namespace}/pods`),
    listItems<TemplateRevision>(api, `${appsPathOf(namespace)}/replicasets`),
    listItems<TemplateRevision>(api, `${appsPathOf(namespace)}/controllerrevisions`),
  ]);
  const newestFirst = revisions.flat().sort((a, b) => numberOf(b) - numberOf(a));
  const active = allPods.filter(
    ({ status }) => !["Succeeded", "Failed"].includes(status.phase ?? ""),
  );

  return workloads.map((workload) => {
    const { kind, object } = workload;
    const pods = active.filter(
      (pod) => ownerOf(pod) === `${kind}/${namespace}/${object.metadata.name}`,
    );
    const own = newestFirst.filter(({ metadata }) =>
      metadata.ownerReferences?.some(({ uid }) => uid === object.metadata.uid),
    );
    return { kind, object, pods, outdated: pods.filter((pod) => !isUpToDate(pod, workload, own)) };
  });
}

/** Waits for the API, and reads a release's workloads, the Nodes and the cluster's time. */
export function readRelease(context: ReadContext, release: string) {
  return withApi(context, async (api) => {
    const now = context.clusterClock.now();
    const [workloads, kubeNodes] = await Promise.all([
      listReleaseWorkloads(api, release),
      listNodes(api),
    ]);
    return { workloads, kubeNodes, now };
  });
}
