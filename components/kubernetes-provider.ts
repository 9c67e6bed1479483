import { Provider } from "@pulumi/kubernetes/provider.js";
import type * as pulumi from "@pulumi/pulumi";
import type { ChartSettings } from "../lib/config/apps/charts.ts";
import type { OpenedStack } from "../lib/config/load.ts";
import { helmRepositories, writeChartIndex } from "../lib/releases/chart-index.ts";
import type { ObservedApps } from "../lib/releases/observe.ts";

/** The arguments of {@link KubernetesProvider}. */
export interface KubernetesProviderArgs {
  /** The declared releases, and where their charts come from. */
  readonly stack: ChartSettings & Pick<OpenedStack, "releases">;
  /** The cluster's permanent ID. Without it, a new kubeconfig would replace every resource. */
  readonly clusterId: pulumi.Input<string>;
  /** An administrator's kubeconfig that points to a control plane node. */
  readonly kubeconfig: pulumi.Input<string>;
  /** The state of the declared releases in the cluster. */
  readonly observed: ObservedApps;
}

/** The provider for the stack's Kubernetes objects and Helm releases. */
export class KubernetesProvider extends Provider {
  constructor(name: string, args: KubernetesProviderArgs, opts?: pulumi.ResourceOptions) {
    const { stack, clusterId, kubeconfig, observed } = args;
    // Pulumi runs the program and the provider in the project's folder.
    writeChartIndex(process.cwd(), stack, observed);
    super(
      name,
      {
        kubeconfig,
        clusterIdentifier: clusterId,
        // The provider loads the OpenAPI schema once, and by default gives up after 32 seconds.
        kubeClientSettings: { timeout: 180 },
        upsertExistingObjects: true,
        enableSecretMutable: true,
        enableConfigMapMutable: true,
        helmReleaseSettings: helmRepositories(stack),
      },
      opts,
    );
  }
}
