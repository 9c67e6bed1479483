/** Computes how many replicas each workload lacks. APIServices count as workloads with one replica. */

import { createHash } from "node:crypto";
import type { ContainerExit, Pod } from "../../clients/kubernetes/types.ts";
import { truncate } from "../../util/redact.ts";
import type { NodeRef } from "../model/declared.ts";
import { hostnameOfNode } from "../model/node-names.ts";
import {
  containersOf,
  controllerOf,
  hasCrashedRecently,
  isCrashLooping,
  isPodReady,
  startingSince,
} from "../model/pods.ts";

/** The state of a Deployment, StatefulSet, DaemonSet or APIService, or of another owner's pods. */
export interface Workload {
  readonly kind: string;
  /** `<namespace>/<name>`, or the name of an APIService. */
  readonly name: string;
  /** A digest of its UID and its pod template. It changes when it is recreated or updated. */
  readonly revision: string;
  readonly desired: number;
  /** How many replicas are not available, except those that are on nodes outside the rollout. */
  readonly unavailable: number;
  readonly pods: readonly WorkloadPod[];
  /** Whether a rolling update is making progress, so that its availability varies by itself. */
  readonly isUpdating: boolean;
  /** What Kubernetes says about a replica that is not available. Empty if it says nothing. */
  readonly cause: string;
  /** Set if all pods that it lacks are starting: since when the first one has been. */
  readonly startingSince?: number;
}

/** One pod of a workload. Those on nodes outside the rollout count as available. */
interface WorkloadPod {
  /** Its name. A DaemonSet's pods get new names, so they go by their node. */
  readonly id: string;
  /** The hostname of its node. Undefined while it is not scheduled, and may run anywhere. */
  readonly hostname: string | undefined;
  readonly isAvailable: boolean;
  readonly hasCrashedRecently: boolean;
  /** Whether it is unavailable, and is not just starting or terminating. */
  readonly hasStalled: boolean;
  /**
   * Since when it has been starting, or 0 if it has failed. Undefined if it is available, has not
   * been scheduled, or is terminating.
   */
  readonly downSince: number | undefined;
}

/** A Deployment, StatefulSet or DaemonSet. */
export interface Controller {
  readonly metadata: { name: string; namespace: string; uid: string; generation?: number };
  readonly spec: {
    readonly replicas?: number;
    readonly template: {
      readonly metadata?: { readonly annotations?: object };
      readonly spec?: object;
    };
    readonly paused?: boolean;
    readonly updateStrategy?: {
      readonly type?: string;
      readonly rollingUpdate?: { readonly partition?: number };
    };
  };
  readonly status?: {
    readonly observedGeneration?: number;
    readonly replicas?: number;
    readonly updatedReplicas?: number;
    readonly desiredNumberScheduled?: number;
    readonly currentNumberScheduled?: number;
    readonly numberMisscheduled?: number;
    readonly updatedNumberScheduled?: number;
  };
}

/** An APIService. */
export interface ApiService {
  readonly metadata: { readonly name: string; readonly uid: string };
  readonly spec: { readonly service?: object | null };
  readonly status?: { readonly conditions?: { type: string; status: string; message?: string }[] };
}

/** The kinds of workloads that have pods. */
export const controllerKinds = ["Deployment", "StatefulSet", "DaemonSet"] as const;

/** The API's answers, from which `workloadsIn` computes the workloads' states. */
export interface WorkloadObjects {
  readonly controllers: readonly { kind: (typeof controllerKinds)[number]; object: Controller }[];
  readonly apiServices: readonly ApiService[];
  readonly pods: readonly Pod[];
  /** The declared nodes, for the hostnames of the pods' Nodes. */
  readonly nodes: readonly NodeRef[];
}

/** After this time, Kubernetes by default reports that a Deployment makes no progress. */
const progressDeadlineSeconds = 600;

/**
 * Computes the state of each workload. It counts pods instead of reading the controllers' statuses,
 * which do not say where a pod is, and count a crash-looping pod while it runs.
 *
 * @param hostnames - The nodes whose pods have to be available.
 * @param now - Seconds since the Unix epoch.
 */
export function workloadsIn(
  { controllers, apiServices, pods, nodes }: WorkloadObjects,
  hostnames: ReadonlySet<string>,
  now: number,
): Workload[] {
  const podsByOwner = Map.groupBy(pods, ownerOf);
  const placeOf = (pod: Pod) => {
    const name = nodeNameIn(pod);
    return name && hostnameOfNode(nodes, name);
  };
  const isElsewhere = (pod: Pod) => {
    const hostname = placeOf(pod);
    return hostname !== undefined && !hostnames.has(hostname);
  };
  const isAvailable = (pod: Pod) =>
    isPodReady(pod) && !pod.metadata.deletionTimestamp && !isCrashLooping(pod, now);
  const downSince = (pod: Pod) =>
    isElsewhere(pod) || isAvailable(pod) || !pod.spec.nodeName || pod.metadata.deletionTimestamp
      ? undefined
      : (startingSince(pod, now) ?? 0);
  const hasStalled = (pod: Pod) =>
    !pod.metadata.deletionTimestamp &&
    now - (startingSince(pod, now) ?? 0) > progressDeadlineSeconds;

  const workloads = controllers.map(({ kind, object }): Workload => {
    const { metadata, spec } = object;
    const name = `${metadata.namespace}/${metadata.name}`;
    // A Deployment replaces a terminating pod at once. On a node that is down, the old one remains.
    const own = (podsByOwner.get(`${kind}/${name}`) ?? []).filter(
      (pod) => !(kind === "Deployment" && pod.metadata.deletionTimestamp && isElsewhere(pod)),
    );
    const here = own.filter((pod) => !isElsewhere(pod));
    // The first one is quoted, and a pod that has failed says more than one that is being moved.
    const missing = here
      .filter((pod) => !isAvailable(pod))
      .sort((a, b) => (downSince(a) ?? now) - (downSince(b) ?? now));
    const stalled = missing.filter(hasStalled);
    const stranded = own.filter((pod) => isElsewhere(pod) && !isAvailable(pod));
    const desired = kind === "DaemonSet" ? daemonCountOf(object, own) : (spec.replicas ?? 0);
    const starts = missing.map((pod) => startingSince(pod, now));
    const isStarting = starts.length > 0 && starts.every((time) => time !== undefined);
    return {
      kind,
      name,
      revision: revisionOf(object),
      desired,
      unavailable: Math.max(0, desired - (own.length - missing.length)),
      pods: own.map((pod) => ({
        id: (kind === "DaemonSet" && placeOf(pod)) || pod.metadata.name,
        hostname: placeOf(pod),
        isAvailable: isElsewhere(pod) || isAvailable(pod),
        hasCrashedRecently: !isElsewhere(pod) && hasCrashedRecently(pod, now),
        hasStalled: stalled.includes(pod),
        downSince: downSince(pod),
      })),
      isUpdating: isBeingUpdated(object, { stalled, stranded }),
      cause: missing[0] ? describePod(missing[0]) : "",
      ...(isStarting && { startingSince: Math.min(...starts) }),
    };
  });
  // Of any other controller, such as an Argo Rollout's ReplicaSet, only the pods are known. It may
  // be replacing them on purpose at any time, which excuses it.
  const others = [...podsByOwner].flatMap(([owner, own]): Workload[] => {
    const [kind = "", ...path] = owner.split("/");
    if (!own.some(controllerOf) || [...controllerKinds, "Job", "Node"].includes(kind)) return [];
    const missing = own.filter((pod) => !isElsewhere(pod) && !isAvailable(pod));
    const counts = { desired: own.length, unavailable: missing.length };
    const cause = missing[0] ? describePod(missing[0]) : "";
    return [
      {
        kind,
        name: path.join("/"),
        revision: "unknown",
        isUpdating: true,
        pods: [],
        cause,
        ...counts,
      },
    ];
  });
  // An APIService without a Service is a part of the API server itself.
  return [
    ...workloads,
    ...others,
    ...apiServices.filter(({ spec }) => spec.service).map(asWorkload),
  ];
}

/** `kubectl rollout restart` only sets this annotation. The same pods return, so it is no update. */
const restartAnnotation = "kubectl.kubernetes.io/restartedAt";

function revisionOf({ metadata: { uid }, spec: { template } }: Controller): string {
  const { annotations, ...metadata } = template.metadata ?? {};
  return digestOf([
    uid,
    metadata,
    { ...annotations, [restartAnnotation]: undefined },
    template.spec,
  ]);
}

function asWorkload({ metadata, spec, status }: ApiService): Workload {
  const available = status?.conditions?.find(({ type }) => type === "Available");
  return {
    kind: "APIService",
    name: metadata.name,
    revision: digestOf([metadata.uid, spec.service]),
    desired: 1,
    unavailable: available?.status === "True" ? 0 : 1,
    pods: [],
    isUpdating: false,
    cause: available?.message ?? "",
  };
}

/** A digest of 12 characters, which is short enough to store one for every workload. */
export const digestOf = (value: unknown) =>
  createHash("sha256").update(JSON.stringify(value)).digest("base64url").slice(0, 12);

/** `<kind>/<namespace>/<name>` of a pod's controller. A ReplicaSet stands for its Deployment. */
export function ownerOf(pod: Pod): string {
  const { namespace, labels } = pod.metadata;
  const { kind, name = "" } = controllerOf(pod) ?? {};
  const suffix = `-${labels?.["pod-template-hash"]}`;
  return kind === "ReplicaSet" && name.endsWith(suffix)
    ? `Deployment/${namespace}/${name.slice(0, -suffix.length)}`
    : `${kind}/${namespace}/${name}`;
}

/**
 * The name of a pod's Node. A pending pod has one if it can run nowhere else, like that of a
 * DaemonSet or of a Ceph OSD.
 */
function nodeNameIn({ spec: { nodeName, nodeSelector, affinity } }: Pod): string | undefined {
  const required = affinity?.nodeAffinity?.requiredDuringSchedulingIgnoredDuringExecution;
  const [term, ...alternatives] = required?.nodeSelectorTerms ?? [];
  // The only field that a term can match is the Node's name, with exactly one value.
  const named = alternatives.length === 0 ? term?.matchFields?.[0] : undefined;
  return (
    nodeName ||
    nodeSelector?.["kubernetes.io/hostname"] ||
    (named?.operator === "In" ? named.values?.[0] : undefined)
  );
}

/**
 * Kubernetes counts a pod as misscheduled once its node has a taint, such as `not-ready`. The status
 * may not count a joining node's pod yet, which would then make up for a broken one.
 */
function daemonCountOf({ status }: Controller, pods: readonly Pod[]): number {
  const reported = (status?.desiredNumberScheduled ?? 0) + (status?.numberMisscheduled ?? 0);
  const nodes = new Set(pods.filter((pod) => !pod.metadata.deletionTimestamp).map(nodeNameIn));
  return Math.max(reported, nodes.size);
}

/**
 * A workload can stay partly updated for ever, which must not excuse its other pods.
 *
 * @param pods.stalled - A rolling update does not get past these.
 * @param pods.stranded - These are down on nodes outside the rollout, and may never be updated.
 */
function isBeingUpdated(
  { metadata, spec: { paused, updateStrategy }, status = {} }: Controller,
  { stalled, stranded }: Record<"stalled" | "stranded", readonly Pod[]>,
): boolean {
  if (paused || updateStrategy?.type === "OnDelete") return false;
  if ((status.observedGeneration ?? 0) < (metadata.generation ?? 0)) return true;
  const current = status.replicas ?? status.currentNumberScheduled ?? 0;
  const updated = status.updatedReplicas ?? status.updatedNumberScheduled ?? 0;
  const kept = stranded.length + (updateStrategy?.rollingUpdate?.partition ?? 0);
  return stalled.length === 0 && updated + kept < current;
}

/** Quotes what keeps a pod from being available. */
export function describePod(pod: Pod): string {
  const { metadata, spec, status } = pod;
  const causes = [
    ...containersOf(pod).flatMap(({ state, lastState }) => {
      const { reason, message } = state?.waiting ?? {};
      if (state?.terminated?.exitCode) return describeExit(state.terminated);
      if (!reason || reason === "PodInitializing") return [];
      const detail = lastState?.terminated ? describeExit(lastState.terminated) : message;
      return detail ? `${reason} (${detail})` : reason;
    }),
    ...(status.conditions ?? []).flatMap(({ status, message }) =>
      status === "True" ? [] : (message ?? []),
    ),
    metadata.deletionTimestamp ? "it is terminating" : "it is not ready, or keeps restarting",
  ];
  return `${metadata.name}${spec.nodeName ? ` on ${spec.nodeName}` : ""}: ${causes[0]}`;
}

/** The message is the runtime's error, or the last line of what the container left. */
function describeExit({ reason, exitCode, message }: ContainerExit): string {
  const cause = message?.trim();
  return `${reason}, exit code ${exitCode}${cause ? `: ${truncate(cause, 300)}` : ""}`;
}
