/**
 * What "healthy" means. Health is a list of conditions, each of them True, False or Unknown. Pure
 * functions build them from the clients' answers. Decisions read a condition's subject, type,
 * status and reason, and never its message.
 *
 * A node is healthy if all the conditions in the column "verify" are True.
 *
 * | A node (node-conditions.ts) | True if                                  | verify | halt | plan |
 * |-----------------------------|------------------------------------------|--------|------|------|
 * | Reachable                   | no request to it has failed              | x      | x    |      |
 * | Configured                  | it has a config of this cluster          |        | x    |      |
 * | MachineRunning              | Talos is in the stage `running`          | x      | u    | x    |
 * | TalosCheckPassed            | Talos lists no unmet condition           | x      | u    | x    |
 * | ServiceRunning              | a service runs, or has finished          | x      | u    | o    |
 * | ServiceHealthy              | it passes Talos's health check           | x      | u c  | o    |
 * | ControllerHealthy           | no Talos controller keeps failing        | x      |      | o    |
 * | EtcdLinkOpen                | etcd's members can connect to each other | x      |      |      |
 * | ApiServerReady              | its own API server is ready              | x      | u    |      |
 * | NodeRegistered              | its Node has reported since this boot    | x      | u    |      |
 * | StaticPodReady              | a pod is Ready, with its current config  | x      | u    |      |
 * | NodeReady                   | its Node is Ready. Waived without a CNI  | x      | u    | x    |
 * | InventoryComplete           | a reboot lost no disk or resource        | x      | u    |      |
 * | OsSettingEffective          | a volume, module or sysctl took effect   | x      | u    |      |
 * | KubeletCurrent              | the kubelet has the config's version     | x      |      |      |
 * | ConfigActive                | the expected config is the active one    | x      |      |      |
 * | Stable                      | nothing restarted within minReadySeconds | x      |      |      |
 * | ComponentsStart             | no component is in a crash loop          |        |      | o    |
 *
 * - verify (actions/verify.ts) waits until they are True after a change, and again after
 *   `phoebe:minReadySeconds`. Faults that are older than the rollout may only be warnings
 *   (health/verification.ts says when).
 * - halt (gates/halt.ts) requires them of every other node: `u` only of an unverified one, summed
 *   up as `Verified`, `c` of a control plane node's kubelet, and `NodeReady` before a reboot. It
 *   lets a node pass regardless if the change may be its repair.
 * - plan (observe.ts, plan/) repairs a node first if one is False. `o` is only read for such a
 *   node, and orders the repairs. A node that has not joined is only repaired if `ComponentsStart`
 *   is False, and a joined worker only while the Kubernetes API answers. The conditions of a
 *   verified, Ready node that runs what is declared are not read: they are Unknown, which is no
 *   reason for a repair.
 * - Of a new node, the `ready` step (actions/await-ready.ts) requires less: `NodeReady`,
 *   `OsSettingEffective`, and on the control plane a vote in etcd and a ready API server.
 *
 * | The control plane (control-plane.ts) | True if                                              |
 * |--------------------------------------|------------------------------------------------------|
 * | LeaderElected                        | the scheduler, or controller manager, has a leader   |
 * | CertificateValid                     | an API server's certificate has its Service address  |
 * | TokensAccepted                       | an API server accepts the tokens that it issues      |
 * | PodStable                            | a control plane pod is not crash-looping             |
 * | EtcdMemberHealthy (etcd.ts)          | it votes, has the common leader, has no alarm, and   |
 * |                                      | passes Talos's health check                          |
 *
 * Verifying a control plane node requires the first three.
 * The etcd gate and a new member require `EtcdMemberHealthy` of all other members, and
 * `remove-node` of a majority. etcd-rules.ts says what the state of a node's own etcd allows.
 *
 * | Storage (storage/) | True if                                                               |
 * |--------------------|-----------------------------------------------------------------------|
 * | VolumeReplicated   | a Longhorn volume is not degraded without a rebuild                   |
 * | RebuildsFinished   | Longhorn rebuilds no volume                                           |
 * | VolumesAvailable   | no Longhorn volume is faulted. Waiting cannot help, so it only warns  |
 * | CephCheckPassed    | Ceph reports no error, degraded or unavailable data, or lost monitor  |
 * | StatusCurrent      | Rook has refreshed Ceph's status                                      |
 * | InstancesReady     | all instances of a CloudNativePG cluster are ready                    |
 *
 * The storage gate (gates/storage.ts) requires them before a drain, and the preview warns of them.
 * It takes a change in Ceph's summary text as progress, because Rook publishes no other counts.
 *
 * A Deployment, StatefulSet, DaemonSet or APIService has `ReplicasAvailable` (workloads.ts).
 *
 * The comparison with the baseline (health/regressions.ts) reads all nodes' own conditions, those of
 * the control plane and of storage, and the workloads' (cluster-health.ts).
 *
 * Each of `phoebe:healthChecks` is a condition `CheckPassed` (health-checks.ts). Only the checks
 * gate and the preview read them.
 *
 * `phoebe status` (operations/status.ts) reports each node's False conditions (read-node.ts) and the
 * control plane's, and quotes the failing components (observe/causes.ts).
 * It adds `Installed`, `NodeRegistered`, `Schedulable`, `EtcdMemberListed` and
 * `Declared`. The actions also wait for `Installed` (actions/install.ts).
 *
 * Where the parts are not known in advance (Talos's checks, OS settings, storage), a list holds
 * only the conditions that are not True.
 */

import { RetryableError } from "../../util/errors.ts";
import { attempt } from "./wait.ts";

/** What a condition is about. */
export interface Subject {
  readonly kind: "node" | "etcd member" | "control plane" | "workload" | "storage" | "health check";
  /** A hostname, a control plane component or pod, a workload's kind, or a storage system. */
  readonly name: string;
  /** One of its services, pods, settings or volumes, or the workload's name. */
  readonly part?: string;
}

/** The conditions that are described at the top of this file. */
export type ConditionType =
  | "Reachable"
  | "Configured"
  | "Installed"
  | "MachineRunning"
  | "TalosCheckPassed"
  | "ServiceRunning"
  | "ServiceHealthy"
  | "ControllerHealthy"
  | "EtcdLinkOpen"
  | "NodeRegistered"
  | "StaticPodReady"
  | "NodeReady"
  | "InventoryComplete"
  | "OsSettingEffective"
  | "KubeletCurrent"
  | "ConfigActive"
  | "ComponentsStart"
  | "ApiServerReady"
  | "Stable"
  | "Verified"
  | "Schedulable"
  | "Declared"
  | "LeaderElected"
  | "CertificateValid"
  | "TokensAccepted"
  | "PodStable"
  | "EtcdMemberListed"
  | "EtcdMemberHealthy"
  | "ReplicasAvailable"
  | "VolumeReplicated"
  | "RebuildsFinished"
  | "VolumesAvailable"
  | "CephCheckPassed"
  | "StatusCurrent"
  | "InstancesReady"
  | "CheckPassed";

/**
 * One fact about health, as plain data. Its subject and type identify it.
 *
 * @see https://github.com/kubernetes/community/blob/master/contributors/devel/sig-architecture/api-conventions.md#typical-status-properties
 */
export interface Condition {
  readonly subject: Subject;
  readonly type: ConditionType;
  /** Unknown means that there is no answer. It proves neither health nor a fault. */
  readonly status: "True" | "False" | "Unknown";
  /** Why it is not True: an identifier, or the reason that Talos gives. Otherwise empty. */
  readonly reason: string;
  /** The same for a person. In a node's conditions, "it" is the node. */
  readonly message: string;
  /** How many replicas or volumes are affected, if there can be several. More is worse. */
  readonly count?: number;
}

/** Why a condition is not True. The default status is False. */
export type Fault = Pick<Condition, "reason" | "message" | "count"> & {
  readonly status?: "Unknown";
};

/** Builds a condition, which is True if there is no fault. */
export function condition(subject: Subject, type: ConditionType, fault?: Fault | false): Condition {
  if (!fault) return { subject, type, status: "True", reason: "", message: "" };
  const { status = "False", reason, message, count } = fault;
  return { subject, type, status, reason, message, ...(count && { count }) };
}

/** The fault that stands for a request without a usable answer. */
export const requestFailed = (message: string): Fault => ({
  status: "Unknown",
  reason: "RequestFailed",
  message,
});

/** The subject for a node, or for a part of it. */
export const nodeSubject = ({ hostname }: { hostname: string }, part?: string): Subject => ({
  kind: "node",
  name: hostname,
  part,
});

/** The conditions that are False or Unknown. A check passes only if there are none. */
export const unmet = <T extends Condition>(conditions: readonly T[]) =>
  conditions.filter(({ status }) => status !== "True");

/** The conditions that are False. Only these are evidence of a fault. */
export const failing = (conditions: readonly Condition[]) =>
  conditions.filter(({ status }) => status === "False");

/** Whether a condition of this type, and about this part if one is given, is False. */
export const isFailing = (conditions: readonly Condition[], type: ConditionType, part?: string) =>
  failing(conditions).some(
    (found) => found.type === type && (part === undefined || found.subject.part === part),
  );

/** A string that is the same for two readings of one condition. */
export const conditionId = ({
  subject: { kind, name, part },
  type,
}: Pick<Condition, "subject" | "type">) => JSON.stringify([kind, name, part, type]);

/** The messages of the conditions that are not True. */
export const messagesOf = (conditions: readonly Condition[]) => [
  ...new Set(unmet(conditions).map(({ message }) => message)),
];

/** A check has failed because of these conditions. */
export class UnmetError extends RetryableError {
  readonly conditions: readonly Condition[];

  constructor(conditions: readonly Condition[]) {
    super(messagesOf(conditions).join("; "));
    this.conditions = unmet(conditions);
  }
}

/** Makes `waitFor` retry, with the conditions' messages, unless all of them are True. */
export function retryUnlessMet(conditions: readonly Condition[]): void {
  if (unmet(conditions).length > 0) throw new UnmetError(conditions);
}

/** The conditions that were still not True when a wait timed out. Empty if a request failed. */
export const unmetAtTimeout = ({ cause }: Error) =>
  cause instanceof UnmetError ? cause.conditions : [];

/** Says whether a condition that is not True may be passed over. */
export type Tolerance = (fault: Condition) => boolean;

/**
 * Reads conditions in stages. Each `yield` is one stage, so `yield*` makes a stage of each element
 * of a list. It returns what it read on the way, or nothing if it could not go on.
 */
export type Stages<T> = AsyncGenerator<Condition | readonly Condition[], T | undefined>;

/** The conditions that were read. `passed` is the stages' result, and set only if all are True. */
export interface Reading<T> {
  readonly conditions: readonly Condition[];
  readonly passed?: T;
}

/**
 * Runs stages until one has a condition that is not True. The later ones would only report its
 * consequences, after waiting for their requests to time out. A failed request ends the list with
 * `Reachable` as Unknown. Tolerated conditions are left out.
 */
export async function readStages<T>(
  subject: Subject,
  stages: Stages<T>,
  tolerates: Tolerance = () => false,
): Promise<Reading<T>> {
  const conditions: Condition[] = [];
  while (unmet(conditions).length === 0) {
    const stage = await attempt(stages.next());
    if (stage instanceof RetryableError)
      conditions.push(condition(subject, "Reachable", requestFailed(stage.message)));
    else if (stage.done) return { conditions, passed: stage.value };
    else
      conditions.push(
        ...[stage.value].flat().filter((each) => each.status === "True" || !tolerates(each)),
      );
  }
  return { conditions };
}
