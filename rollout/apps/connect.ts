import { setTimeout as sleep } from "node:timers/promises";
import { hostOf } from "../../clients/address.ts";
import { readKubeconfig } from "../../clients/credentials.ts";
import { Helm } from "../../clients/helm.ts";
import { Kubernetes } from "../../clients/kubernetes.ts";
import type { InstallClients } from "./releases.ts";

/** Creates the real clients for a kubeconfig that names a control plane node. */
export function connect(kubeconfig: string): InstallClients {
  const { server, ...credentials } = readKubeconfig(kubeconfig);
  return {
    api: new Kubernetes(hostOf(server), credentials),
    helm: new Helm(server, credentials),
    sleep,
  };
}
