/** Finds the nodes whose annotations someone has altered (model/node-annotations.ts). */
import type { KubernetesNode } from "../../clients/kubernetes/types.ts";
import type { NodeRef } from "../model/declared.ts";
import type { Finding } from "../model/finding.ts";
import { alteredAnnotationsOf } from "../model/node-annotations.ts";
import { allowForRun } from "../stop/allow-steps.ts";
import type { NextStep } from "../stop/next-step.ts";

/**
 * Reports the annotations that were edited or removed since phoebe wrote them, unless the run
 * allows the node's drift. Unlike other drift, this stops the changes of all nodes: a lost
 * annotation may have recorded that the same change has damaged this node.
 *
 * @param allowedForRun - The entries of `PHOEBE_ALLOW`.
 */
export function findAnnotationDrift(
  { hostname }: NodeRef,
  kubeNode: KubernetesNode | undefined,
  allowedForRun: readonly string[],
): Finding[] {
  const keys = alteredAnnotationsOf(kubeNode);
  const name = `drift/${hostname}`;
  if (keys.length === 0 || allowedForRun.includes(name)) return [];

  const hostnames = [hostname];
  const message =
    `its Node's annotations were edited or removed outside phoebe (${keys.join(", ")}), which can ` +
    "hide a failed or a manual change. Unless an administrator did that, the node may be compromised";
  const steps: NextStep[] = [{ action: "pause", hostnames }, ...allowForRun([name], allowedForRun)];
  return [{ severity: "refusal", hostnames, message, steps }];
}
