import { readKubeconfig } from "../clients/credentials.ts";
import { hasCrdFiles, renderChart } from "../clients/helm/charts.ts";
import { Helm } from "../clients/helm/install.ts";
import { Kubernetes } from "../clients/kubernetes/client.ts";
import { ClusterClock } from "../clients/kubernetes/cluster-clock.ts";
import { systemClock } from "../clients/system.ts";
import { fetchChart } from "../config/apps/charts.ts";
import { hostOf } from "../util/address.ts";
import type { AppsContext } from "./api.ts";

/** How long to wait for the API server, a webhook or a CRD that an operator registers. */
const waitSeconds = 120;

/** Creates the Kubernetes and Helm clients. The kubeconfig must point at a control plane node. */
export function connectApps(
  kubeconfig: string,
  options: Partial<Pick<AppsContext, "signal" | "log" | "report">> = {},
): AppsContext {
  const { signal = new AbortController().signal, log = () => {}, report = () => {} } = options;
  const { server, ...credentials } = readKubeconfig(kubeconfig);
  const helm = new Helm(server, credentials, signal);
  const clusterClock = new ClusterClock(systemClock);
  return {
    api: new Kubernetes(hostOf(server), credentials, signal, clusterClock),
    helm: {
      install: (release) => helm.install(release),
      upgrade: (release) => helm.upgrade(release),
      rollBack: (release, revision) => helm.rollBack(release, revision),
      dryRun: (release) => helm.dryRun(release),
      renderChart: (release) => renderChart(release, signal),
      hasCrdFiles,
    },
    // Pulumi runs the program and its commands in the project's folder.
    fetchChart: (chart) => fetchChart(process.cwd(), chart, signal),
    clock: systemClock,
    clusterClock,
    // The retry helpers take their default timeout from this field.
    cluster: { nodeTimeoutSeconds: waitSeconds },
    signal,
    log,
    report,
  };
}
