/**
 * Runs the health and drain checks of all installed storage systems.
 *
 * Each system has its own check, because there is no generic signal. The disruption budgets of
 * Longhorn and CloudNativePG can be closed on a healthy cluster, and Ceph's Deployments are ready
 * while it rebuilds.
 */

import type { KubernetesClient } from "../../../clients/kubernetes/client.ts";
import type { Pod } from "../../../clients/kubernetes/types.ts";
import { type Condition, condition, conditionId, unmet } from "../../model/conditions.ts";
import type { ReadContext } from "../../model/context.ts";
import { type Awaited, hasProgressed } from "../../model/stall.ts";
import { listItems } from "../kubernetes.ts";
import { ceph } from "./ceph.ts";
import { cloudNativePg } from "./cloudnative-pg.ts";
import { longhorn } from "./longhorn.ts";
import type { DrainBlocker, ListResources, StorageProblem, StorageSystem } from "./system.ts";

/** The supported storage systems. */
export const storageSystems: readonly StorageSystem[] = [longhorn, ceph, cloudNativePg];

/** A condition of a storage system, with how to wait for it. */
export type StorageCondition = Condition &
  Pick<StorageProblem, "waitPolicy" | "remaining" | "total" | "mayBeRecovering" | "delaySeconds">;

/** The combined health of all installed storage systems. */
export interface StorageReport {
  readonly conditions: readonly StorageCondition[];
  /** When each periodically updated status, such as a Ceph cluster's, was last refreshed. */
  readonly refreshedAt: Readonly<Record<string, string>>;
  /** The volumes and clusters whose problems may be missing from this report. */
  readonly unknown: readonly string[];
}

/** Returns the supported storage systems whose API groups the cluster serves. */
export async function findStorageSystems(api: KubernetesClient): Promise<StorageSystem[]> {
  const { groups } = await api.get<{ groups: { name: string }[] }>("/apis");
  return storageSystems.filter(({ group }) => groups.some(({ name }) => name === group));
}

const listerFor =
  (api: KubernetesClient, { group, version }: StorageSystem): ListResources =>
  (plural) =>
    listItems(api, `/apis/${group}/${version}/${plural}`);

/** Lists the namespaces in which a storage system may have disruption budgets. */
export async function listNamespacesOf(api: KubernetesClient, system: StorageSystem) {
  const objects = await listerFor(api, system)(system.pdbNamespacesFrom);
  return objects.map(({ metadata }) => metadata.namespace);
}

/**
 * Reads the health of all installed storage systems.
 *
 * @throws {RetryableError} If any system cannot be queried: an error never counts as healthy.
 */
export async function readStorage(
  { clock }: ReadContext,
  api: KubernetesClient,
): Promise<StorageReport> {
  const reports = await Promise.all(
    (await findStorageSystems(api)).map(async (system) => {
      const health = await system.readHealth(listerFor(api, system), clock.now());
      const conditions = health.problems.map((problem) => storageCondition(system, problem));
      return { ...health, conditions };
    }),
  );
  return {
    conditions: reports.flatMap(({ conditions }) => conditions),
    unknown: reports.flatMap(({ unknown = [] }) => unknown),
    refreshedAt: Object.assign({}, ...reports.map(({ refreshedAt }) => refreshedAt)),
  };
}

function storageCondition(system: StorageSystem, problem: StorageProblem): StorageCondition {
  const { type, part, waitPolicy, remaining, total, mayBeRecovering, delaySeconds } = problem;
  const fault = { ...problem, message: `${system.name}: ${problem.message}` };
  const subject = { kind: "storage", name: system.name, part } as const;
  return {
    ...condition(subject, type, fault),
    waitPolicy,
    remaining,
    total,
    mayBeRecovering,
    delaySeconds,
  };
}

/** The conditions that a drain has to wait for. */
export const awaitedIn = ({ conditions }: StorageReport) =>
  unmet(conditions).filter(({ waitPolicy }) => waitPolicy !== "no-wait");

/**
 * A problem may go without progress for five minutes after its `delaySeconds`, or for less if the
 * storage timeout is under an hour.
 */
export function asAwaited(problem: StorageCondition, timeoutSeconds: number): Awaited {
  const { count, remaining, total, delaySeconds = 0 } = problem;
  const waitSeconds = Math.min(timeoutSeconds, Math.min(300, timeoutSeconds / 12) + delaySeconds);
  return { id: conditionId(problem), count, remaining, total, waitSeconds };
}

/**
 * The problems that were recovering between two readings. A pool that is always undersized can
 * recover from a reboot without growing beyond the size that the user allows.
 */
export const findRecovering = (earlier: StorageReport, later: StorageReport) =>
  awaitedIn(later).filter((now) =>
    earlier.conditions.some(
      (before) => conditionId(before) === conditionId(now) && hasProgressed(before, now),
    ),
  );

/**
 * How far apart two readings have to be for `findRecovering` to be trusted. A recovery can pause,
 * so degraded objects count as lasting only once they would count as stalled. 0 if there are none.
 */
export function secondsToRuleOutRecovery(report: StorageReport, timeoutSeconds: number): number {
  const degraded = awaitedIn(report).filter(({ total }) => total !== undefined);
  return Math.max(0, ...degraded.map((each) => asAwaited(each, timeoutSeconds).waitSeconds));
}

/** Lists the reasons why storage would block a node's drain indefinitely. */
export async function findDrainBlockers(
  api: KubernetesClient,
  nodeName: string,
  pods: readonly Pod[],
): Promise<DrainBlocker[]> {
  const answers = (await findStorageSystems(api)).map(async (system) => {
    const blockers = await system.findDrainBlockers?.(listerFor(api, system), nodeName, pods);
    return (blockers ?? []).map(({ fact, remedy }) => ({
      fact: `${system.name}: ${fact}`,
      remedy,
    }));
  });
  return (await Promise.all(answers)).flat();
}

/** `StatusCurrent`, which is Unknown, for each status that is the same in two readings. */
export const findUnrefreshed = (
  earlier: StorageReport["refreshedAt"],
  later: StorageReport["refreshedAt"],
) =>
  Object.keys(later)
    .filter((name) => later[name] === earlier[name])
    .map((name) =>
      condition({ kind: "storage", name: "storage", part: name }, "StatusCurrent", {
        status: "Unknown",
        reason: "NotRefreshed",
        message: `the status of ${name} has not been refreshed yet`,
      }),
    );
