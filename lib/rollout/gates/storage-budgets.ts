/**
 * A storage system's disruption budget is that system's verdict on the data. It knows things that
 * its status does not show, such as a replica that is Ready but out of date. So phoebe waits for
 * such a budget as it waits for storage, and offers no way around it.
 *
 * A budget is *closed* while it forbids an eviction. The storage system explains a closed budget
 * with a `Refusal`: a fact and a remedy, like a `DrainBlocker`, but a refusal may end by itself.
 */

import type { KubernetesClient } from "../../clients/kubernetes/client.ts";
import type { KubernetesNode, Pod } from "../../clients/kubernetes/types.ts";
import type { DrainBlocker, DrainPlan, Refusal, StorageSystem } from "../../storage/system.ts";
import type { NodeRef } from "../model/declared.ts";
import { findNode } from "../model/node-names.ts";
import type { Budget } from "../observe/budgets.ts";
import {
  findCopies,
  listerFor,
  type StorageCondition,
  stallSecondsOf,
} from "../observe/storage/checks.ts";
import { repair } from "../stop/remedy.ts";
import { type Stop, type StopNode, withRemedies } from "../stop/stop.ts";
import { covers, planDrain, protects } from "./evictions.ts";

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
 * Reads the refusals that have to end before a node is cordoned. This leaves out the budgets that
 * only open once the node is cordoned, for which the drain waits.
 *
 * @throws {RetryableError} If a request fails.
 */
export async function readRefusalsBeforeCordon(
  api: KubernetesClient,
  node: NodeRef,
  { nodes, budgets }: Pick<PlannedDrains, "nodes" | "budgets">,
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

/** The pods whose budgets have to allow a reboot. Pods that stay for lack of room are exempt. */
const podsUnderBudgets = ({ kind, evicted, staying }: DrainPlan) =>
  kind === "no-room" ? evicted : [...evicted, ...staying];

/** The nodes that a run is going to drain, and all Nodes and budgets of the cluster. */
export interface PlannedDrains {
  readonly drained: readonly NodeRef[];
  readonly nodes: readonly KubernetesNode[];
  readonly budgets: readonly Budget[];
}

/**
 * Predicts whether a storage problem will block one of a run's drains. With some problems, the
 * system's budgets close at the first drain, and stay closed. The run is then blocked if it drains
 * two nodes that hold the data, or if a budget is already closed.
 *
 * @throws {RetryableError} If a request fails.
 */
export async function predictDrainBlocker(
  api: KubernetesClient,
  problem: StorageCondition,
  { drained, nodes, budgets }: PlannedDrains,
  now: number,
): Promise<DrainBlocker | undefined> {
  const { blocksSecondDrain: blocker, subject } = problem;
  if (!blocker) return undefined;
  const copies = await findCopies(api, problem);
  // A reboot may bring back a copy that is down, and so end the problem.
  if (copies.some(({ fault }) => fault)) return undefined;

  const systemBudgets = budgets.filter(({ storageSystem }) => storageSystem?.name === subject.name);
  const isCovered = (pod: Pod) => systemBudgets.some((budget) => covers(budget, pod));
  const nodesWithCopy = drained
    .flatMap((node) => findNode(nodes, node) ?? [])
    .filter(({ metadata }) => copies.some(({ nodeName }) => nodeName === metadata.name));
  const plans = await Promise.all(
    nodesWithCopy.map((each) => planDrain(api, each, nodes, "reboot", now)),
  );
  const podsPerDrain = plans.map(podsUnderBudgets).filter((pods) => pods.some(isCovered));
  const isAlreadyClosed = findClosedBudgets(podsPerDrain.flat(), systemBudgets).length > 0;
  const isBlocked = podsPerDrain.length > 1 || isAlreadyClosed;
  return isBlocked ? { ...blocker, fact: `${subject.name}: ${blocker.fact}` } : undefined;
}

/**
 * Returns how long these refusals are waited for. The longest limit applies, because one system may
 * wait for another: a Longhorn volume stays attached until its database has switched over.
 */
export const refusalSecondsOf = (refusals: readonly Refusal[], timeoutSeconds: number) =>
  Math.max(...refusals.map((refusal) => stallSecondsOf(refusal, timeoutSeconds)));

/** Adds to a stop why storage holds a node back, if it does. The stop then offers no bypass. */
export function withDrainBlockers(stop: Stop, blockers: readonly DrainBlocker[]): Stop {
  if (blockers.length === 0) return stop;
  return {
    ...stop,
    facts: [...(stop.facts ?? []), ...blockers.map(({ fact }) => fact)],
    remedies: [...(stop.remedies ?? []), ...blockers.map(({ remedy }) => repair(remedy))],
    isRefusedByStorage: true,
  };
}

export const storageBlocksDrain = (node: StopNode, blockers: readonly DrainBlocker[]) =>
  withDrainBlockers({ code: "drain-blocked", nodes: [node] }, blockers);

/** Builds the `Stop` for refusals that have not ended in time. */
export function storageRefuses(node: StopNode, refusals: readonly Refusal[]): Stop {
  // Only the storage timeout limits a refusal with an infinite delay, so a longer timeout may help.
  const mayBeAtWork = refusals.some(({ delaySeconds }) => delaySeconds === Infinity);
  return withRemedies(
    storageBlocksDrain(node, refusals),
    mayBeAtWork ? [{ action: "wait", limit: "phoebe:storageTimeout" }] : [],
  );
}
