/**
 * Decides what state a node's etcd is in, on every supported Talos, and which states satisfy each
 * rule. The rules accept different states on purpose, because a wrong "yes" has a different cost for
 * each rule. Do not merge them.
 *
 * Verification and the order of repairs use `ServiceRunning` instead (node-conditions.ts). The end
 * of the file has the rules for a quorum and for etcd's errors.
 */

import type { EtcdMembership, Service } from "../../clients/talos/api.ts";
import { matchesAny } from "../../util/strings.ts";
import type { NodeRef } from "../model/declared.ts";

/**
 * The state of a node's etcd.
 *
 * - `not ready`: nothing is certain, not even that its disk is mounted. It satisfies no rule.
 * - `joining`: its disk is mounted. If that is empty, the node waits for a cluster or a bootstrap.
 * - `starting`: its disk is mounted, and it belongs to a cluster, but its process does not run now.
 * - `waiting for the time`: Talos does not start it until the clock is synchronized.
 * - `waiting for a retry`: it has failed before its process ran, for example to pull its image.
 *   Since 1.15, Talos tries again every minute.
 * - `running`: its process runs.
 * - `stopped`: Talos does not start it again, or it has left the cluster.
 * - `skipped`: Talos has not tried to start it.
 */
export type EtcdState =
  | "not ready"
  | "joining"
  | "starting"
  | "waiting for the time"
  | "waiting for a retry"
  | "running"
  | "stopped"
  | "skipped";

/** Whether the state or the error that Talos reports for a service is a wait for the time. */
export const mentionsTimeSync = (text = "") => /Waiting for .*time sync/.test(text);

/** Whether Talos holds a service back until the clock is synchronized, as it does once in a boot. */
export const awaitsTime = ({ state, lastEvent }: Service) =>
  state === "Waiting" && mentionsTimeSync(lastEvent);

const statesWithoutMembership: Record<string, EtcdState> = {
  Preparing: "joining",
  Failed: "stopped",
  Finished: "stopped",
  Skipped: "skipped",
};

/**
 * Decides the state from Talos's service, and from the membership that Talos reports since 1.15.
 * That Talos has no service until the node is a member. An older Talos joins in the service's state
 * `Preparing`.
 *
 * @see `startIfFailed` in https://github.com/siderolabs/talos/blob/v1.15.0/internal/app/machined/pkg/controllers/etcd/service.go
 */
export function etcdStateOf(service: Service, membership?: EtcdMembership): EtcdState {
  const { state } = service;
  if (state === "Running") return "running";
  if (awaitsTime(service)) return "waiting for the time";
  switch (membership?.phase) {
    case undefined:
      return statesWithoutMembership[state] ?? "not ready";
    case "joining":
      return membership.memberID ? "starting" : "joining";
    case "learner":
    case "member":
    case "leaving":
      if (state === "Failed") return "waiting for a retry";
      return state === "Finished" ? "stopped" : "starting";
    case "left":
      return "stopped";
    default:
      return "not ready";
  }
}

const statesByRule = {
  /**
   * An empty data directory proves that the node has no data. Asked before a bootstrap, and to tell
   * whether a node has joined. A wrong "yes" starts a second cluster, so this is the strictest rule.
   */
  "empty means no data": ["joining"],
  /**
   * An empty data directory means that `reset` has nothing to copy. Unlike the rule above, this
   * rule accepts an etcd that cannot start, because a broken node must be resettable. A wrong "yes"
   * only costs a copy of data that the user has agreed to erase.
   */
  "empty means nothing to save": ["joining", "starting", "waiting for a retry", "stopped"],
  /**
   * `restore` may assume that etcd will not start, and wipe its data. An etcd with data in any
   * other state may be about to start, and may regain quorum.
   */
  "has ended": ["stopped"],
  /**
   * The member adds nothing to the quorum, so its node may be repaired even if other members are
   * unhealthy. This is not the opposite of "is running": the quorum may need an etcd that is still
   * starting. One that waits for the time or for a retry may wait for ever, and a new config may be
   * its only cure.
   */
  "is out of the quorum": ["stopped", "skipped", "waiting for the time", "waiting for a retry"],
  /**
   * etcd can be asked for its members and its leader. Talos's health check is not required, because
   * it fails without quorum, and lags and flaps under load.
   */
  "is running": ["running"],
} satisfies Record<string, EtcdState[]>;

export type EtcdRule = keyof typeof statesByRule;

export const etcdSatisfies = ({ state }: { readonly state: EtcdState }, rule: EtcdRule) =>
  (statesByRule[rule] as EtcdState[]).includes(state);

/** Finds a service. Early in a boot there is none, and the state is `not started`. */
export const serviceIn = (services: readonly Service[], name: string): Service =>
  services.find((each) => each.name === name) ?? { name, state: "not started", healthy: false };

/** Lists the absent control plane nodes, if etcd has no quorum without them. Otherwise empty. */
export function findMissingQuorum(
  controlPlane: readonly NodeRef[],
  isAbsent: (node: NodeRef) => boolean,
): NodeRef[] {
  const absent = controlPlane.filter(isAbsent);
  return 2 * absent.length >= controlPlane.length ? absent : [];
}

/** The errors with which etcd 3.7, bbolt 1.5 and Raft reject a member's files. */
const dataErrors = [
  /crc mismatch|max entry size limit exceeded|cannot parse invalid wire-format data/,
  /wal: (file not found|file sequence numbers|snapshot (not found|mismatch))/,
  /failed to find database snapshot file|found data inconsistency/,
  /invalid database|checksum error|file size too small/,
  /invalid freelist page|already freed|failed to get all reachable pages|Page expected to be/,
  /Was the raft log corrupted/,
];

/** Classifies the error with which etcd has exited. Undefined if the error is of another kind. */
export function causeOfEtcdError(
  error: string,
): "disk full" | "disk error" | "damaged" | undefined {
  if (/no space left on device|disk quota exceeded/.test(error)) return "disk full";
  if (error.includes("input/output error")) return "disk error";
  return matchesAny(dataErrors, error) ? "damaged" : undefined;
}
