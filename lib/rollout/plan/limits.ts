/**
 * Holds an update to its preview. `pulumi up` evaluates the program twice, and the user confirms
 * only the first plan.
 */

import { docLink } from "../../util/paths.ts";
import { describeKubernetesUpgrade, describeOperation } from "../format/plan.ts";
import {
  aboutCluster,
  exceeds,
  type Finding,
  type Impact,
  impactOf,
  type KubernetesScope,
  kubernetesScopeOf,
  kubernetesScopes,
  mostDisruptive,
  type Plan,
} from "../model/plan.ts";

/** The most that a preview has shown. It is plain data without secrets. */
export interface Limits {
  /** By hostname. A node that is absent may only get operations whose impact is `none`. */
  readonly nodes: Readonly<Record<string, Impact>>;
  readonly kubernetes: KubernetesScope;
  /** Whether a new, empty cluster may start. */
  readonly bootstraps: boolean;
  /**
   * The nodes' generations in Pulumi's state, which only a preview can read. Without them, the
   * update would plan to install a node that the preview showed as blocked.
   */
  readonly generations: Readonly<Record<string, number>>;
}

/** The limits that a user accepts by confirming a plan. */
export function limitsOf(plan: Plan, generations: ReadonlyMap<string, number>): Limits {
  const byNode = Map.groupBy(plan.actions, ({ hostname }) => hostname);
  return {
    nodes: Object.fromEntries([
      ...[...byNode].map(([hostname, all]) => [hostname, mostDisruptive(all.map(impactOf))]),
      ...plan.unread.map(({ hostname, impact }) => [hostname, impact]),
    ]),
    kubernetes: kubernetesScopeOf(plan),
    bootstraps: plan.bootstrapsOn !== undefined,
    generations: Object.fromEntries(generations),
  };
}

/**
 * Refuses a plan that exceeds any of these limits. The whole run is refused, and not only the node,
 * because the later steps assume that the earlier ones were carried out.
 */
export function refuseExcess(plan: Plan, confirmed: readonly Limits[]): Plan {
  const excess: Finding[] = plan.actions
    .filter((action) =>
      confirmed.some(({ nodes }) => exceeds(impactOf(action), nodes[action.hostname] ?? "none")),
    )
    .map((action) => ({
      hostnames: [action.hostname],
      message: `it needs more than the preview showed (${describeOperation(action)})`,
    }));

  const rank = (scope: KubernetesScope) => kubernetesScopes.indexOf(scope);
  const needed = rank(kubernetesScopeOf(plan));
  if (plan.kubernetesUpgrade && confirmed.some(({ kubernetes }) => needed > rank(kubernetes))) {
    const upgrade = describeKubernetesUpgrade(plan.kubernetesUpgrade);
    excess.push(aboutCluster(`The preview did not show this upgrade (${upgrade})`));
  }
  // This is no refusal, because only the preview knows from Pulumi's state that a cluster existed.
  const mayBootstrap = confirmed.every(({ bootstraps }) => bootstraps);
  if (excess.length === 0) return mayBootstrap ? plan : { ...plan, bootstrapsOn: undefined };
  return { ...plan, refusals: [...plan.refusals, ...excess, aboutCluster(previewAgain)] };
}

/** What to do when an update does not keep to its preview. */
export const previewAgain =
  "To confirm the new plan, run pulumi up again. If PHOEBE_PLAN is set, unset it first.\nSee " +
  docLink("reference/checks.md#after-you-confirm");
