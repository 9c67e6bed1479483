/** Reads the workloads of a Helm release. health/release.ts decides whether they are rolled out. */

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
import { listItems, listNodes, withApi } from "./kubernetes.ts";

/** One version of a workload's pod template: a ReplicaSet or a ControllerRevision. */
interface TemplateRevision {
  readonly metadata: Pick<Pod["metadata"], "name" | "labels" | "annotations"> & {
    readonly ownerReferences?: readonly { readonly uid: string }[];
  };
  readonly revision?: number;
}

const numberOf = ({ revision, metadata }: TemplateRevision) =>
  revision ?? Number(metadata.annotations?.["deployment.kubernetes.io/revision"] ?? 0);

/** Whether a pod's label is the end of a revision's name, or all of it as for a StatefulSet. */
function isOfRevision({ metadata: { labels = {} } }: Pod, revision: TemplateRevision | undefined) {
  const hash = labels["pod-template-hash"] ?? labels["controller-revision-hash"];
  return `-${revision?.metadata.name}`.endsWith(`-${hash}`);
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

async function withPods(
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

  return workloads.map(({ kind, object }) => {
    const pods = active.filter(
      (pod) => ownerOf(pod) === `${kind}/${namespace}/${object.metadata.name}`,
    );
    const newest = newestFirst.find(({ metadata }) =>
      metadata.ownerReferences?.some(({ uid }) => uid === object.metadata.uid),
    );
    return { kind, object, pods, outdated: pods.filter((pod) => !isOfRevision(pod, newest)) };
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
