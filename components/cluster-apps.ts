import { Provider } from "@pulumi/kubernetes/provider.js";
import type * as pulumi from "@pulumi/pulumi";
import { keyOf, type Release } from "../config/apps.ts";
import { chartPath } from "../config/charts.ts";
import type { OpenedStack } from "../config/load.ts";
import { helmRepositories, writeChartIndex } from "../rollout/apps/chart-index.ts";
import { type ObservedApps, objectsOf } from "../rollout/apps/observe.ts";
import { AppStep } from "./app-step.ts";
import { Component } from "./component.ts";
import { HelmRelease } from "./helm-release.ts";
import { KubernetesObjects } from "./kubernetes-objects.ts";

export interface ClusterAppsArgs {
  /** The declared apps, with their secrets filled in. */
  readonly stack: Pick<OpenedStack, "clusterName" | "namespaces" | "manifests" | "releases">;
  /** The cluster's permanent ID. Without it, a new kubeconfig would replace every resource. */
  readonly clusterId: pulumi.Input<string>;
  /** An administrator's kubeconfig that names a control plane node. */
  readonly kubeconfig: pulumi.Input<string>;
  /** The result of `observeApps`. */
  readonly observed: ObservedApps;
  /** The steps that configure the nodes. Every release except the CNI waits for them. */
  readonly nodeSteps: readonly pulumi.Resource[];
}

/**
 * Everything that runs in the cluster: namespaces, then manifests, the CNI and the other releases.
 * In `dependsOn`, pass the step after which the API server is ready.
 */
export class ClusterApps extends Component {
  /** The release that provides the pod network, if the stack declares one. */
  readonly cni: HelmRelease | undefined;
  readonly #args: ClusterAppsArgs;
  readonly #inCluster: { parent: pulumi.Resource; provider: Provider };

  constructor(name: string, args: ClusterAppsArgs, opts?: pulumi.ComponentResourceOptions) {
    super("ClusterApps", name, opts);
    this.#args = args;
    this.#inCluster = { parent: this, provider: this.#createProvider(name) };
    this.cni = this.#createReleases(this.#createPrerequisites(name));
    this.registerOutputs();
  }

  #createProvider(name: string): Provider {
    const { stack, clusterId, kubeconfig, observed } = this.#args;
    // Pulumi runs the program and the provider in the project's folder.
    writeChartIndex(process.cwd(), stack, observed);
    return new Provider(
      `${name}-kubernetes`,
      {
        kubeconfig,
        clusterIdentifier: clusterId,
        // The provider loads the OpenAPI schema once, and by default gives up after 32 seconds.
        kubeClientSettings: { timeout: 180 },
        upsertExistingObjects: true,
        enableSecretMutable: true,
        enableConfigMapMutable: true,
        helmReleaseSettings: helmRepositories(stack.clusterName),
      },
      this.child,
    );
  }

  #createPrerequisites(name: string): pulumi.Resource[] {
    const { stack } = this.#args;
    const namespaces = new KubernetesObjects(
      `${name}-namespaces`,
      {
        objects: stack.namespaces.map((metadata) => ({
          apiVersion: "v1",
          kind: "Namespace",
          metadata,
        })),
      },
      this.#inCluster,
    );

    const objects = objectsOf(stack);
    if (objects.length === 0) return [namespaces];
    const opts = { ...this.#inCluster, dependsOn: namespaces };
    return [namespaces, new KubernetesObjects(`${name}-manifests`, { objects }, opts)];
  }

  /** Returns the CNI release. The stack lists releases in dependency order. */
  #createReleases(prerequisites: readonly pulumi.Resource[]): HelmRelease | undefined {
    const { stack, kubeconfig, observed, nodeSteps } = this.#args;
    const created = new Map<string, HelmRelease>();
    let cni: HelmRelease | undefined;

    for (const release of stack.releases) {
      const key = keyOf(release);
      const chart = chartPath(stack.clusterName, release);
      const dependsOn = [
        ...prerequisites,
        ...(release.cni ? [] : nodeSteps),
        ...(cni ? [cni] : []),
        ...release.after.flatMap((other) => created.get(other) ?? []),
      ];
      const component = new HelmRelease(
        key,
        { release, chart, kubeconfig, observed: observed.releases.get(key) },
        { ...this.#inCluster, dependsOn },
      );
      this.#createAfterObjects(release, component);
      created.set(key, component);
      if (release.cni) cni = component;
    }
    return cni;
  }

  /** They are not children of the release, so that other releases do not wait for them. */
  #createAfterObjects(release: Release, dependsOn: HelmRelease): void {
    const { stack, kubeconfig } = this.#args;
    const key = keyOf(release);
    const objects = objectsOf(stack, key);
    if (objects.length === 0) return;

    if (release.lifecycle === "managed") {
      const opts = { ...this.#inCluster, dependsOn };
      new KubernetesObjects(`${key}-after`, { objects, wait: true }, opts);
      return;
    }
    const observed = this.#args.observed.releases.get(key);
    const hasWork = observed?.lifecycle === "bootstrap" && observed.missingObjects.length > 0;
    const task = { kind: "objects", objects } as const;
    new AppStep(`${key}-after`, { task, kubeconfig, hasWork }, { parent: this, dependsOn });
  }
}
