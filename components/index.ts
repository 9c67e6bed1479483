/** The public API of the npm package. */
export { type ClusterNode, type LoadedStack, loadStack } from "./program/load-stack.ts";
export { TalosCluster, type TalosClusterArgs } from "./talos-cluster.ts";
