/**
 * A storage system's disruption budget is that system's verdict on the data. It knows things that
 * its status does not show, such as a replica that is Ready but out of date. So phoebe waits for
 * such a budget as it waits for storage, explains the refusal, and offers no way around it.
 */

import type { KubernetesClient } from "../../clients/kubernetes/client.ts";
import type { KubernetesNode, Pod } from "../../clients/kubernetes/types.ts";
import type { Refusal, StorageSystem } from "../../storage/system.ts";
import type { NodeRef } from "../model/declared.ts";
import { findNode } from "../model/node-names.ts";
import type { Budget } from "../observe/budgets.ts";
import { listerFor, stallSecondsOf } from "../observe/storage/checks.ts";
import { type Stop, type StopNode, withRemedies } from "../stop/stop.ts";
import { planDrain, protects, storageBlocksDrain } from "./evictions.ts";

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

  const { hasRoom, evicted, staying } = await planDrain(api, kubeNode, nodes, "reboot", now);
  const closed: ClosedBudget[] = [];
  for (const each of findClosedBudgets(hasRoom ? [...evicted, ...staying] : evicted, budgets)) {
    const { system, budget } = each;
    if (!(await system.budgets.needsCordon(listerFor(api, system), budget))) closed.push(each);
  }
  return explainBudgets(api, kubeNode.metadata.name, closed);
}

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
