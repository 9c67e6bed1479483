/**
 * Evaluates Kubernetes's selectors.
 *
 * @see https://kubernetes.io/docs/concepts/overview/working-with-objects/labels/#label-selectors
 */

import type {
  KubernetesNode,
  LabelSelector,
  NodeSelector,
  Requirement,
} from "../../clients/kubernetes/types.ts";

export function matchesLabels(
  { matchLabels = {}, matchExpressions = [] }: LabelSelector,
  labels: Readonly<Record<string, string>> = {},
): boolean {
  const isMet = ({ key, operator, values = [] }: Requirement) => {
    const value = labels[key];
    if (operator === "Gt") return Number(value) > Number(values[0]);
    if (operator === "Lt") return Number(value) < Number(values[0]);
    const matches = value !== undefined && (values.length === 0 || values.includes(value));
    return operator === "In" || operator === "Exists" ? matches : !matches;
  };
  return (
    Object.entries(matchLabels).every(([key, value]) => labels[key] === value) &&
    matchExpressions.every(isMet)
  );
}

/** Whether a node affinity admits a Node. Without an affinity, it admits every Node. */
export const selectsNode = (selector: NodeSelector | undefined, { metadata }: KubernetesNode) =>
  selector?.nodeSelectorTerms.some(
    ({ matchExpressions, matchFields }) =>
      matchesLabels({ matchExpressions }, metadata.labels) &&
      matchesLabels({ matchExpressions: matchFields }, { "metadata.name": metadata.name }),
  ) ?? true;
