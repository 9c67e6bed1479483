/** The public API of the npm package. */
export type { ClusterNode } from "./cluster-node.ts";
export type { Machine } from "./machines.ts";
export { type LoadedStack, loadStack } from "./program/load-stack.ts";
export { TalosCluster, type TalosClusterArgs } from "./talos-cluster.ts";
