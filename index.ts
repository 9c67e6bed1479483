import { observeStack } from "./components/observe-stack.ts";
import { TalosCluster } from "./components/talos-cluster.ts";

const cluster = new TalosCluster("cluster", await observeStack(import.meta.dirname));

export const { kubeconfig, talosconfig, etcdSnapshot } = cluster;
