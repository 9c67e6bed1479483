/** The Pulumi program of a lab: the cluster, without any resources that the user has added. */
import { phoebeOfProject } from "./project.ts";

const { loadStack, TalosCluster }: typeof import("../components/index.ts") = await import(
  phoebeOfProject("components")
);

const stack = await loadStack();
const cluster = new TalosCluster("cluster", { stack });

export const { kubeconfig, talosconfig } = cluster;
