/**
 * A storage system's disruption budget is that system's verdict on the data. It knows things that
 * its status does not show, such as a replica that is Ready but out of date. So phoebe waits for
 * such a budget as it waits for storage, explains the refusal, and offers no way around it.
 */

import type { KubernetesClient } from "../../clients/kubernetes/client.ts";
import type { KubernetesNode, Pod } from "../../clients/kubernetes/types.ts";
import type { DrainBlocker, Refusal, StorageSystem } from "../../storage/system.ts";
import type { NodeRef } from "../model/declared.ts";
import { findNode } from "../model/node-names.ts";
import type { Budget } from "../observe/budgets.ts";
import {
  findCopies,
  listerFor,
  type StorageCondition,
  stallSecondsOf,
} from "../observe/storage/checks.ts";
import { type Stop, type StopNode, withRemedies } from "../stop/stop.ts";
import { covers, type DrainPlan, planDrain, protects, storageBlocksDrain } from "./evictions.ts";

/** A storage system's budget that refuses the eviction of some pods. */
export interface ClosedBudget {
  readonly system: StorageSystem;
  readonly budget: Budget;
  readonly pods: readonly Pod[];
}

/** Selects the storage systems' budgets that refuse the eviction of any of these pods. */
export const findClosedBudgets = (pods: readonly Pod[], budgets: readonly Budget[]) =>
  budgets.flatMap((budget): ClosedBudget[] => {
    const system = budget.storageSystem;
    if (!system) return [];
    const held = pods.filter((pod) => protects(budget, pod));
    return held.length > 0 ? [{ system, budget, pods: held }] : [];
  });

/**
 * Asks the storage systems what their closed budgets mean for a node.
 *
 * @throws {RetryableError} If a request fails.
 */
export function explainBudgets(
  api: KubernetesClient,
  nodeName: string,
  closed: readonly ClosedBudget[],
): Promise<Refusal[]> {
  const explain = async ({ system, budget }: ClosedBudget) => {
    const refusal = await system.budgets.explain(listerFor(api, system), budget, nodeName);
    return { ...refusal, fact: `${system.name}: ${refusal.fact}` };
  };
  return Promise.all(closed.map(explain));
}

/**
 * Reads the refusals that have to end before a node is cordoned. The drain waits for the others.
 * Like the drain, this ignores the budgets of pods that stay because no other node can take them.
 *
 * @param now - Seconds since the Unix epoch.
 * @throws {RetryableError} If a request fails.
 */
export async function readRefusalsBeforeCordon(
  api: KubernetesClient,
  node: NodeRef,
  {
    nodes,
    budgets,
  }: { readonly nodes: readonly KubernetesNode[]; readonly budgets: readonly Budget[] },
  now: number,
): Promise<Refusal[]> {
  const kubeNode = findNode(nodes, node);
  const mayRefuse = ({ storageSystem, status }: Budget) =>
    storageSystem && status?.disruptionsAllowed === 0;
  if (!kubeNode || !budgets.some(mayRefuse)) return [];

  const plan = await planDrain(api, kubeNode, nodes, "reboot", now);
  const closed: ClosedBudget[] = [];
  for (const each of findClosedBudgets(podsUnderBudgets(plan), budgets)) {
    const { system, budget } = each;
    if (!(await system.budgets.needsCordon(listerFor(api, system), budget))) closed.push(each);
  }
  return explainBudgets(api, kubeNode.metadata.name, closed);
}

/** The nodes that a run is going to drain, and all Nodes and budgets of the cluster. */
export interface PlannedDrains {
  readonly drained: readonly NodeRef[];
  readonly nodes: readonly KubernetesNode[];
  readonly budgets: readonly Budget[];
}

/**
 * Returns why a storage system's budgets would refuse one of the drains, unless this problem clears.
 * Undefined if they would not, or if a copy of the data is down, which a reboot may bring back.
 *
 * @param now - Seconds since the Unix epoch.
 * @throws {RetryableError} If a request fails.
 */
export async function foreseeRefusal(
  api: KubernetesClient,
  problem: StorageCondition,
  { drained, nodes, budgets }: PlannedDrains,
  now: number,
): Promise<DrainBlocker | undefined> {
  const { blocksSecondDrain: blocker, subject } = problem;
  if (!blocker) return undefined;
  const copies = await findCopies(api, problem);
  if (copies.some(({ fault }) => fault)) return undefined;

  const own = budgets.filter(({ storageSystem }) => storageSystem?.name === subject.name);
  const holders = drained
    .flatMap((node) => findNode(nodes, node) ?? [])
    .filter(({ metadata }) => copies.some(({ nodeName }) => nodeName === metadata.name));
  const plans = await Promise.all(
    holders.map((each) => planDrain(api, each, nodes, "reboot", now)),
  );
  const guarded = plans
    .map(podsUnderBudgets)
    .filter((pods) => pods.some((pod) => own.some((budget) => covers(budget, pod))));
  const isRefused = guarded.length > 1 || findClosedBudgets(guarded.flat(), own).length > 0;
  return isRefused ? { ...blocker, fact: `${subject.name}: ${blocker.fact}` } : undefined;
}

/** The pods whose budgets have to allow a node's reboot. */
const podsUnderBudgets = ({ hasRoom, evicted, staying }: DrainPlan) =>
  hasRoom ? [...evicted, ...staying] : evicted;

/**
 * Returns how long these refusals are waited for. The longest limit applies, because one system may
 * wait for another: a Longhorn volume stays attached until its database has switched over.
 */
export const refusalSecondsOf = (refusals: readonly Refusal[], timeoutSeconds: number) =>
  Math.max(...refusals.map((refusal) => stallSecondsOf(refusal, timeoutSeconds)));

/** Builds the `Stop` for refusals that have not ended in time. */
export function storageRefuses(node: StopNode, refusals: readonly Refusal[]): Stop {
  const mayBeAtWork = refusals.some(({ delaySeconds }) => delaySeconds === Infinity);
  return withRemedies(
    storageBlocksDrain(node, refusals),
    mayBeAtWork ? [{ action: "wait", limit: "phoebe:storageTimeout" }] : [],
  );
}
