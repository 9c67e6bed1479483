import type { KubernetesNode, Pod } from "../../clients/kubernetes/types.ts";

/** Returns the `Ready` condition of a Node or a pod. A new object may not have one yet. */
export const readyConditionOf = (object: KubernetesNode | Pod | undefined) =>
  object?.status.conditions?.find(({ type }) => type === "Ready");
