/** Reads the workloads of a Helm release. health/release.ts decides whether they are rolled out. */

import type { KubernetesClient } from "../../clients/kubernetes/client.ts";
import type { Pod } from "../../clients/kubernetes/types.ts";
import type { ReleaseWorkload } from "../health/release.ts";
import { type Controller, controllerKinds, ownerOf, releaseOf } from "../health/workloads.ts";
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

/**
 * Lists a release's workloads with their pods. Only the release's own namespace is read, because
 * any tenant can give a workload Helm's annotations.
 *
 * @param release - `<namespace>/<release>`.
 * @throws {ClientError} If a request fails.
 */
export async function listReleaseWorkloads(
  api: KubernetesClient,
  release: string,
): Promise<ReleaseWorkload[]> {
  const [namespace = ""] = release.split("/");
  return listWorkloadsIn(api, namespace, ({ object }) => releaseOf(object) === release);
}

/** Lists some of a namespace's workloads with their pods. @throws {ClientError} If a request fails. */
export async function listWorkloadsIn(
  api: KubernetesClient,
  namespace: string,
  isSelected: (workload: Pick<ReleaseWorkload, "kind" | "object">) => boolean,
): Promise<ReleaseWorkload[]> {
  const list = <T>(kind: string) =>
    listItems<T>(api, `/apis/apps/v1/namespaces/${namespace}/${kind.toLowerCase()}s`);
  const controllers = await Promise.all(
    controllerKinds.map(async (kind) =>
      (await list<Controller>(kind)).map((object) => ({ kind, object })),
    ),
  );
  // Read these later, so that they are at least as recent as the workloads' statuses.
  const [allPods, ...revisions] = await Promise.all([
    listItems<Pod>(api, `/api/v1/namespaces/${namespace}/pods`),
    list<TemplateRevision>("ReplicaSet"),
    list<TemplateRevision>("ControllerRevision"),
  ]);
  const newestFirst = revisions.flat().sort((a, b) => numberOf(b) - numberOf(a));
  const active = allPods.filter(
    ({ status }) => !["Succeeded", "Failed"].includes(status.phase ?? ""),
  );

  return controllers
    .flat()
    .filter(isSelected)
    .map(({ kind, object }) => {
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
