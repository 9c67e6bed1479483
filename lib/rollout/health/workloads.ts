/** Computes how many replicas each workload lacks. APIServices count as workloads with one replica. */

import { createHash } from "node:crypto";
import type { ContainerExit, Pod } from "../../clients/kubernetes/types.ts";
import { truncate } from "../../util/redact.ts";
import type { NodeRef } from "../model/declared.ts";
import { hostnameOfNode } from "../model/node-names.ts";
import {
  cannotPullImage,
  containersOf,
  controllerOf,
  hasCrashedRecently,
  isCrashLooping,
  isPodReady,
  keepsCrashing,
  startingSince,
} from "../model/pods.ts";

/** The state of a Deployment, StatefulSet, DaemonSet or APIService, or of another controller's pods. */
export interface Workload {
  readonly kind: string;
  /** `<namespace>/<name>`, or the name of an APIService. */
  readonly name: string;
  /** A digest of its UID and its pod template. Empty for another controller, which is not read. */
  readonly revision: string;
  readonly desired: number;
  /** How many replicas are not available, except those that are on nodes outside the rollout. */
  readonly unavailable: number;
  readonly pods: readonly WorkloadPod[];
  /** What Kubernetes says about a replica that is not available. Empty if it says nothing. */
  readonly cause: string;
}

/** One pod of a workload. */
export interface WorkloadPod {
  /** A digest of its name. A DaemonSet's pods get new names, so they go by their hostname. */
  readonly id: string;
  /** The hostname of its node. Undefined while it is not scheduled, and may run anywhere. */
  readonly hostname: string | undefined;
  readonly state: PodState;
  /** For a pod that is `starting`: since when, in seconds since the Unix epoch. */
  readonly startingSince?: number;
}

type PodState =
  /** Ready, and has not crashed recently. A pod on a node outside the rollout counts as working. */
  | "working"
  /** Ready, but has crashed recently. It is still available. Pods in the states below are not. */
  | "restarted"
  /** Ready, but only between two crashes. */
  | "between crashes"
  | "starting"
  | "terminating"
  | "unscheduled"
  | "cannot pull"
  /** It crashes or cannot start for another reason, or its DaemonSet has left its node. */
  | "failed";

/** Whether a pod counts as one of its workload's replicas. */
export const isAvailable = ({ state }: WorkloadPod) => state === "working" || state === "restarted";

/** A Deployment, StatefulSet or DaemonSet. */
export interface Controller {
  readonly metadata: { name: string; namespace: string; uid: string };
  readonly spec: {
    readonly replicas?: number;
    readonly template: {
      readonly metadata?: { readonly annotations?: object };
      readonly spec?: object;
    };
  };
  readonly status?: {
    readonly desiredNumberScheduled?: number;
    readonly numberMisscheduled?: number;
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

/** Where and when pods are judged. */
interface Scope {
  /** The hostnames of the nodes whose pods have to be available. */
  readonly compared: readonly string[];
  /** On these nodes, a pod that keeps crashing is unavailable even if it runs for minutes. */
  readonly changed: readonly string[];
  /** Seconds since the Unix epoch. */
  readonly now: number;
}

/**
 * Computes the state of each workload. It counts pods instead of reading the controllers' statuses,
 * which do not say where a pod is, and count a crash-looping pod while it runs.
 */
export function workloadsIn(
  { controllers, apiServices, pods, nodes }: WorkloadObjects,
  scope: Scope,
): Workload[] {
  const hostnameOf = (pod: Pod) => {
    const name = nodeNameIn(pod);
    return name && hostnameOfNode(nodes, name);
  };
  const withPods = (
    workload: Pick<Workload, "kind" | "name" | "revision" | "desired">,
    own: readonly Pod[],
  ): Workload => {
    const judged = own.map((object) => {
      const hostname = hostnameOf(object);
      const id = (workload.kind === "DaemonSet" && hostname) || digestOf(object.metadata.name);
      return { object, pod: { id, hostname, ...stateOf(object, hostname, scope) } };
    });
    const down = judged.filter(({ pod }) => !isAvailable(pod));
    // A pod that has failed says more than a pod that is being moved.
    const quoted = down.find(({ pod }) => hasFailed(pod)) ?? down[0];
    return {
      ...workload,
      unavailable: Math.max(0, workload.desired - (own.length - down.length)),
      pods: judged.map(({ pod }) => pod),
      cause: quoted ? describePod(quoted.object) : "",
    };
  };

  const podsByOwner = Map.groupBy(pods, ownerOf);
  const known = controllers.map(({ kind, object }) => {
    const name = `${object.metadata.namespace}/${object.metadata.name}`;
    // A Deployment replaces a terminating pod at once. On a node that is down, the old pod remains.
    const own = (podsByOwner.get(`${kind}/${name}`) ?? []).filter(
      (pod) => !(kind === "Deployment" && isTerminating(pod) && isOutside(hostnameOf(pod), scope)),
    );
    const desired = kind === "DaemonSet" ? daemonCountOf(object, own) : (object.spec.replicas ?? 0);
    return withPods({ kind, name, revision: revisionOf(object), desired }, own);
  });
  // Of any other controller, such as an Argo Rollout's ReplicaSet, only the pods are known.
  const others = [...Map.groupBy(pods.filter(isOfOtherController), ownerOf)].map(([owner, own]) => {
    const [kind = "", namespace, ...name] = owner.split("/");
    const workload = { kind, name: `${namespace}/${name.join("-")}`, revision: "" };
    return withPods({ ...workload, desired: own.length }, own);
  });
  // An APIService without a Service is a part of the API server itself.
  return [...known, ...others, ...apiServices.filter(({ spec }) => spec.service).map(asWorkload)];
}

/** Whether a pod is unavailable, and is not just starting, terminating or waiting for a node. */
export const hasFailed = ({ state }: WorkloadPod) =>
  state === "failed" || state === "between crashes" || state === "cannot pull";

function stateOf(
  pod: Pod,
  hostname: string | undefined,
  scope: Scope,
): Pick<WorkloadPod, "state" | "startingSince"> {
  const { changed, now } = scope;
  if (isOutside(hostname, scope)) return { state: "working" };
  if (isTerminating(pod)) return { state: "terminating" };
  if (!pod.spec.nodeName) return { state: "unscheduled" };
  if (isPodReady(pod)) {
    const isOnChanged = changed.includes(hostname ?? "");
    if (isOnChanged ? keepsCrashing(pod, now) : isCrashLooping(pod, now))
      return { state: "between crashes" };
    return { state: hasCrashedRecently(pod, now) ? "restarted" : "working" };
  }
  const since = startingSince(pod, now);
  if (since !== undefined) return { state: "starting", startingSince: since };
  return { state: cannotPullImage(pod) ? "cannot pull" : "failed" };
}

const isOutside = (hostname: string | undefined, { compared }: Scope) =>
  hostname !== undefined && !compared.includes(hostname);

const isTerminating = ({ metadata }: Pod) => metadata.deletionTimestamp !== undefined;

/**
 * Whether a pod is meant to keep running, and has a controller of a kind that is not read. Static
 * pods and CloudNativePG's instances are left out, because they have checks of their own.
 */
function isOfOtherController(pod: Pod): boolean {
  const [kind = ""] = ownerOf(pod).split("/");
  const hasOwnCheck = kind === "Node" || pod.metadata.labels?.["cnpg.io/cluster"] !== undefined;
  const isLongRunning = pod.spec.restartPolicy === "Always" && !isTerminating(pod);
  return controllerOf(pod) !== undefined && !isKnownKind(kind) && isLongRunning && !hasOwnCheck;
}

/** Whether the workloads of a kind are read from the API, and not only inferred from their pods. */
export const isKnownKind = (kind: string) => [...controllerKinds, "APIService"].includes(kind);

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
  const works = available?.status === "True";
  return {
    kind: "APIService",
    name: metadata.name,
    revision: digestOf([metadata.uid, spec.service]),
    desired: 1,
    unavailable: works ? 0 : 1,
    pods: [{ id: "", hostname: undefined, state: works ? "working" : "failed" }],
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
  const nodes = new Set(pods.filter((pod) => !isTerminating(pod)).map(nodeNameIn));
  return Math.max(reported, nodes.size);
}

/** Quotes what keeps a pod from being available. */
export function describePod(pod: Pod): string {
  const { metadata, spec, status } = pod;
  const causes = [
    ...containersOf(pod).flatMap(({ state, lastState, restartCount }) => {
      const { reason, message } = state?.waiting ?? {};
      if (state?.terminated?.exitCode) {
        // A container alternates between `terminated` and `waiting` during one back-off.
        const exit = describeExit(state.terminated);
        return restartCount ? `CrashLoopBackOff (${exit})` : exit;
      }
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
