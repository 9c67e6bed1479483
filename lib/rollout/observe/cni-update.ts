/** Reads what an update of a CNI's DaemonSet would find. validation/cni-update.ts judges it. */

import type { KubernetesClient } from "../../clients/kubernetes/client.ts";
import type { KubernetesNode, Pod } from "../../clients/kubernetes/types.ts";
import { controlPlaneTaint } from "../../machine-config/node-metadata.ts";
import { type Controller, ownerOf } from "../health/workloads.ts";
import { releasesIn } from "../model/baseline.ts";
import { readBaseline } from "./read-baseline.ts";
import type { TemplateRevision } from "./release.ts";

/** A DaemonSet that runs, and the control plane that it runs on. */
export interface RunningCni {
  readonly live: Controller;
  /** The number of control plane Nodes, each of which has a member of etcd. */
  readonly memberCount: number;
  /** Its pods on those Nodes. */
  readonly pods: readonly Pod[];
  /** The pod templates that it has had, if the unfinished rollout has changed it. */
  readonly revertibleTo: readonly unknown[];
}

/**
 * Returns undefined if the DaemonSet does not exist.
 *
 * @throws {ClientError} If a request fails.
 */
export async function readRunningCni(
  api: Pick<KubernetesClient, "find">,
  namespace: string,
  name: string,
): Promise<RunningCni | undefined> {
  // A template is compared with a declared one, so its scripts have to keep their line breaks.
  const list = async <T>(path: string, verbatim = false) =>
    (await api.find<{ items: T[] }>(path, { verbatim }))?.items ?? [];
  const apps = `/apis/apps/v1/namespaces/${namespace}`;
  const daemonSets = await list<Controller>(`${apps}/daemonsets`, true);
  const live = daemonSets.find(({ metadata }) => metadata.name === name);
  if (!live) return undefined;

  const [nodes, pods, revisions, baseline] = await Promise.all([
    list<KubernetesNode>("/api/v1/nodes"),
    list<Pod>(`/api/v1/namespaces/${namespace}/pods`),
    list<TemplateRevision>(`${apps}/controllerrevisions`, true),
    readBaseline(api),
  ]);
  const members = nodes
    .filter(({ metadata }) => controlPlaneTaint in (metadata.labels ?? {}))
    .map(({ metadata }) => metadata.name);
  const ownRevisions = revisions.filter(({ metadata }) =>
    metadata.ownerReferences?.some(({ uid }) => uid === live.metadata.uid),
  );
  const annotations = live.metadata.annotations ?? {};
  const releaseNamespace = annotations["meta.helm.sh/release-namespace"] ?? namespace;
  const isChanged = [
    `${releaseNamespace}/${annotations["meta.helm.sh/release-name"]}`,
    `DaemonSet.apps/${namespace}/${name}`,
  ].some((each) => releasesIn(baseline).includes(each));
  return {
    live,
    memberCount: members.length,
    pods: pods
      .filter((pod) => ownerOf(pod) === `DaemonSet/${namespace}/${name}`)
      .filter(({ spec }) => members.includes(spec.nodeName ?? "")),
    revertibleTo: isChanged ? ownRevisions.map(({ data }) => data?.spec?.template) : [],
  };
}
