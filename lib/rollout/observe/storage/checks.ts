/**
 * Runs the health and drain checks of all installed storage systems.
 *
 * Each system has its own check, because there is no generic signal. The disruption budgets of
 * Longhorn and CloudNativePG can be closed on a healthy cluster, and Ceph's Deployments are ready
 * while it rebuilds.
 */

import pMap from "p-map";
import type { KubernetesClient } from "../../../clients/kubernetes/client.ts";
import type { Pod } from "../../../clients/kubernetes/types.ts";
import { RetryableError } from "../../../util/errors.ts";
import { abbreviate } from "../../../util/strings.ts";
import { type Condition, condition, messagesOf, unmet } from "../../model/conditions.ts";
import type { ReadContext } from "../../model/context.ts";
import { attempt } from "../../model/wait.ts";
import { listItems, listPodsOn } from "../kubernetes.ts";
import { ceph } from "./ceph.ts";
import { cloudNativePg } from "./cloudnative-pg.ts";
import { longhorn } from "./longhorn.ts";
import {
  type ListResources,
  qualifiedName,
  type StorageProblem,
  type StorageSystem,
} from "./system.ts";

/** The supported storage systems. */
export const storageSystems: readonly StorageSystem[] = [longhorn, ceph, cloudNativePg];

/**
 * A label that exempts a storage object from the health check. It never exempts the object from the
 * list of the data that a wipe destroys.
 */
export const ignoreLabel = "phoebe.dev/ignore";

/** A condition of a storage system, with how to wait for it. */
export type StorageCondition = Condition &
  Pick<StorageProblem, "waitPolicy" | "progress" | "delaySeconds" | "object"> & {
    readonly system?: StorageSystem;
  };

/** The combined health of all installed storage systems. */
export interface StorageReport {
  readonly conditions: readonly StorageCondition[];
  /** When each periodically updated status, such as a Ceph cluster's, was last refreshed. */
  readonly refreshedAt: Readonly<Record<string, string>>;
}

/** Returns the supported storage systems whose API groups the cluster serves. */
export async function findStorageSystems(api: KubernetesClient): Promise<StorageSystem[]> {
  const { groups } = await api.get<{ groups: { name: string }[] }>("/apis");
  return storageSystems.filter(({ group }) => groups.some(({ name }) => name === group));
}

function listerFor(
  api: KubernetesClient,
  { group, version }: StorageSystem,
  selector = "",
): ListResources {
  return (plural) =>
    listItems(
      api,
      `/apis/${group}/${version}/${plural}?labelSelector=${encodeURIComponent(selector)}`,
    );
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
      const health = await system.readHealth(
        listerFor(api, system, `!${ignoreLabel}`),
        clock.now(),
      );
      const conditions = health.problems.map((problem) => storageCondition(system, problem));
      return { ...health, conditions };
    }),
  );
  return {
    conditions: reports.flatMap(({ conditions }) => conditions),
    refreshedAt: Object.assign({}, ...reports.map(({ refreshedAt }) => refreshedAt)),
  };
}

function storageCondition(system: StorageSystem, problem: StorageProblem): StorageCondition {
  const { type, part, waitPolicy, progress, delaySeconds, object } = problem;
  const fault = { ...problem, message: `${system.name}: ${problem.message}` };
  const subject = { kind: "storage", name: system.name, part } as const;
  return { ...condition(subject, type, fault), waitPolicy, progress, delaySeconds, object, system };
}

/** The conditions that a drain has to wait for. */
export const awaitedIn = ({ conditions }: StorageReport) =>
  unmet(conditions).filter(({ waitPolicy }) => waitPolicy !== "no-wait");

/** Lists the storage problems that would delay these nodes' reboots or block their drains. */
export async function describeStorageProblems(
  context: ReadContext,
  api: KubernetesClient,
  hostnames: readonly string[],
): Promise<string[]> {
  const blockersOf = async (hostname: string) => {
    const blockers = await findDrainBlockers(api, hostname, await listPodsOn(api, hostname));
    return blockers.map((blocker) => `${hostname} cannot be drained. ${blocker}`);
  };
  const describe = async () => {
    if ((await findStorageSystems(api)).length === 0) return [];
    const report = await readStorage(context, api);
    const blockers = await pMap(hostnames, blockersOf, { concurrency: 4 });
    // The gate waits for an old status to change.
    const old = report.conditions.filter(({ type }) => type === "StatusCurrent");
    return [...messagesOf([...new Set([...awaitedIn(report), ...old])]), ...blockers.flat()];
  };
  const result = await attempt(describe());
  return result instanceof RetryableError ? [result.message] : result;
}

/** Names the objects that `ignoreLabel` excludes from the health check, and how to undo that. */
export async function describeIgnoredStorage(api: KubernetesClient): Promise<string[]> {
  const describe = async (system: StorageSystem) => {
    const { name, plural, group } = system;
    const ignored = await listerFor(api, system, ignoreLabel)(plural);
    if (ignored.length === 0) return [];
    return (
      `${name}: the health of ${abbreviate(ignored.map(qualifiedName))} is not checked. To check ` +
      `it again: kubectl label ${plural}.${group} --all -A ${ignoreLabel}-`
    );
  };
  return (await Promise.all((await findStorageSystems(api)).map(describe))).flat();
}

/** Lists the reasons why storage would block a node's drain indefinitely. */
export async function findDrainBlockers(
  api: KubernetesClient,
  hostname: string,
  pods: readonly Pod[],
): Promise<string[]> {
  const answers = (await findStorageSystems(api)).map(async (system) => {
    const messages = await system.findDrainBlockers?.(listerFor(api, system), hostname, pods);
    return (messages ?? []).map((message) => `${system.name}: ${message}`);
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
