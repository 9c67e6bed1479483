import { Provider, type ProviderArgs } from "@pulumi/kubernetes/provider.js";
import type * as pulumi from "@pulumi/pulumi";
import type { ChartSettings } from "../lib/config/apps/charts.ts";
import type { OpenedStack } from "../lib/config/load.ts";
import { helmRepositories, writeChartIndex } from "../lib/releases/chart-index.ts";
import type { ObservedApps } from "../lib/releases/observe.ts";

/** How a provider reaches the cluster, and recognizes it. */
interface Connection {
  /** The cluster's permanent ID. Without it, a new kubeconfig would replace every resource. */
  readonly clusterId: pulumi.Input<string>;
  /** An administrator's kubeconfig that points to a control plane node. */
  readonly kubeconfig: pulumi.Input<string>;
}

/** Returns the provider settings that the stack's provider and the user's have in common. */
export const connectionSettings = ({ clusterId, kubeconfig }: Connection): ProviderArgs => ({
  kubeconfig,
  clusterIdentifier: clusterId,
  // The provider loads the OpenAPI schema once, and by default gives up after 32 seconds.
  kubeClientSettings: { timeout: 180 },
});

/** The arguments of {@link KubernetesProvider}. */
export interface KubernetesProviderArgs extends Connection {
  /** The declared releases, and where their charts come from. */
  readonly stack: ChartSettings & Pick<OpenedStack, "releases">;
  /** The state of the declared releases in the cluster. */
  readonly observed: ObservedApps;
}

/** The provider for the stack's Kubernetes objects and Helm releases. */
export class KubernetesProvider extends Provider {
  constructor(name: string, args: KubernetesProviderArgs, opts?: pulumi.ResourceOptions) {
    const { stack, observed } = args;
    // Pulumi runs the program and the provider in the project's folder.
    writeChartIndex(process.cwd(), stack, observed);
    super(
      name,
      {
        ...connectionSettings(args),
        upsertExistingObjects: true,
        enableSecretMutable: true,
        enableConfigMapMutable: true,
        helmReleaseSettings: helmRepositories(stack),
      },
      opts,
    );
  }
}
