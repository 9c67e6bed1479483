import { loadStack, TalosCluster } from "./components/index.ts";

const stack = await loadStack();
const cluster = new TalosCluster("cluster", { stack });

export const { kubeconfig, talosconfig } = cluster;
