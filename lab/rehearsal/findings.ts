/** Finds objects in the rehearsed cluster that would cause trouble during or after an upgrade. */
import { isDeepStrictEqual } from "node:util";
import type { Kubernetes } from "../../lib/clients/kubernetes/client.ts";
import type { KubernetesNode } from "../../lib/clients/kubernetes/types.ts";
import type { Release } from "../../lib/config/apps/types.ts";
import { listItems, listNodes } from "../../lib/rollout/observe/kubernetes.ts";

interface DisruptionBudget {
  readonly metadata: { name: string; namespace: string };
  readonly status: { disruptionsAllowed: number; expectedPods: number };
}

/** Warns of PodDisruptionBudgets that would block a drain. */
export async function findBlockingBudgets(api: Kubernetes): Promise<string[]> {
  const acceptsPods = ({ spec }: KubernetesNode) =>
    (spec.taints ?? []).every(({ effect }) => effect === "PreferNoSchedule");
  // A node is drained only if another one can take its pods.
  if ((await listNodes(api)).filter(acceptsPods).length < 2) return [];

  const budgets = await listItems<DisruptionBudget>(api, "/apis/policy/v1/poddisruptionbudgets");
  return budgets
    .filter(({ status }) => status.expectedPods > 0 && status.disruptionsAllowed === 0)
    .map(
      ({ metadata: { namespace, name } }) =>
        `PodDisruptionBudget ${namespace}/${name} allows no evictions, so it would block a drain.`,
    );
}

/** Warns of changes to releases that only Flux upgrades, because Flux does not run in the lab. */
export function findUnrehearsedReleases(
  before: readonly Release[],
  after: readonly Release[],
): string[] {
  const hasChanged = ({ namespace, name, version, values }: Release) => {
    const old = before.find((release) => release.namespace === namespace && release.name === name);
    return old && !isDeepStrictEqual([old.version, old.values], [version, values]);
  };
  return after
    .filter((release) => release.lifecycle !== "managed" && hasChanged(release))
    .map(
      ({ namespace, name }) =>
        `The change to ${namespace}/${name} was not rehearsed: Flux applies it, not pulumi up.`,
    );
}
