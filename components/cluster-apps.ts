import { Provider } from "@pulumi/kubernetes/provider.js";
import type * as pulumi from "@pulumi/pulumi";
import {
  identityOf,
  type KubernetesObject,
  type Release,
  releaseKeyOf,
} from "../config/app-types.ts";
import type { ChartSettings } from "../config/charts.ts";
import type { OpenedStack } from "../config/load.ts";
import { helmRepositories, writeChartIndex } from "../rollout/apps/chart-index.ts";
import {
  type ObservedApps,
  objectsAfterRelease,
  prerequisitesOf,
} from "../rollout/apps/observe.ts";
import { AppStep } from "./app-step.ts";
import { Component } from "./component.ts";
import { HelmRelease } from "./helm-release.ts";
import { KubernetesObjects } from "./kubernetes-objects.ts";
import { omitUnsetProperties } from "./unset-properties.ts";

/** The arguments of {@link ClusterApps}. */
export interface ClusterAppsArgs {
  /** The declared apps, with their secrets filled in. */
  readonly stack: ChartSettings & Pick<OpenedStack, "namespaces" | "manifests" | "releases">;
  /** The cluster's permanent ID. Without it, a new kubeconfig would replace every resource. */
  readonly clusterId: pulumi.Input<string>;
  /** An administrator's kubeconfig that points to a control plane node. */
  readonly kubeconfig: pulumi.Input<string>;
  /** The state of the declared releases and objects in the cluster. */
  readonly observed: ObservedApps;
  /** The steps that configure the nodes. Every release except the CNI waits for them. */
  readonly nodeSteps: readonly pulumi.Resource[];
}

/**
 * Everything that runs in the cluster: namespaces, CRDs, manifests, the CNI, then other releases.
 * In `dependsOn`, pass the step after which the API server is ready.
 */
export class ClusterApps extends Component {
  /** The release that provides the pod network, if the stack declares one. */
  readonly cni: HelmRelease | undefined;
  readonly #args: ClusterAppsArgs;
  readonly #providerOptions: { parent: pulumi.Resource; provider: Provider };

  constructor(name: string, args: ClusterAppsArgs, opts?: pulumi.ComponentResourceOptions) {
    super("ClusterApps", name, opts);
    this.#args = args;
    this.#providerOptions = { parent: this, provider: this.#createProvider(name) };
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
        helmReleaseSettings: helmRepositories(stack),
      },
      { ...this.childOptions, transformations: [omitUnsetProperties()] },
    );
  }

  #createPrerequisites(name: string): pulumi.Resource[] {
    const { stack } = this.#args;
    const { managed, createOnly } = prerequisitesOf(stack);
    const isNamespace = ({ kind }: KubernetesObject) => kind === "Namespace";
    const managedNamespaces = stack.namespaces.map((metadata) => ({
      apiVersion: "v1",
      kind: "Namespace",
      metadata,
    }));

    // Each stage waits for all earlier ones.
    const created = this.#createOnce("flux-namespaces", createOnly.filter(isNamespace), []);
    created.push(...this.#createManagedObjects(`${name}-namespaces`, managedNamespaces, created));
    const crdReleases = stack.releases.filter(({ lifecycle }) => lifecycle === "crds");
    created.push(...crdReleases.map((release) => this.#createRelease(release, [...created])));
    created.push(...this.#createManagedObjects(`${name}-manifests`, managed, created));
    const objects = createOnly.filter((object) => !isNamespace(object));
    return [...created, ...this.#createOnce("flux-manifests", objects, created)];
  }

  #createManagedObjects(
    name: string,
    objects: KubernetesObject[],
    after: readonly pulumi.Resource[],
  ) {
    const opts = { ...this.#providerOptions, dependsOn: [...after] };
    return objects.length > 0 ? [new KubernetesObjects(name, { objects }, opts)] : [];
  }

  #createOnce(
    name: string,
    objects: readonly KubernetesObject[],
    after: readonly pulumi.Resource[],
  ): pulumi.Resource[] {
    if (objects.length === 0) return [];
    const { kubeconfig, observed } = this.#args;
    const identities = objects.map(identityOf);
    const hasWork = observed.missingObjects?.some((missing) => identities.includes(missing));
    const task = { kind: "objects", objects } as const;
    const dependsOn = after.length > 0 ? [...after] : this.childOptions.dependsOn;
    return [new AppStep(name, { task, kubeconfig, hasWork }, { parent: this, dependsOn })];
  }

  /**
   * Creates all releases except the CRD-only ones, and returns the CNI's release. The stack lists
   * releases in dependency order.
   */
  #createReleases(prerequisites: readonly pulumi.Resource[]): HelmRelease | undefined {
    const { stack, nodeSteps } = this.#args;
    const created = new Map<string, HelmRelease>();
    let cni: HelmRelease | undefined;

    for (const release of stack.releases.filter(({ lifecycle }) => lifecycle !== "crds")) {
      const component = this.#createRelease(release, [
        ...prerequisites,
        ...(release.cni ? [] : nodeSteps),
        ...(cni ? [cni] : []),
        ...release.after.flatMap((other) => created.get(other) ?? []),
      ]);
      created.set(releaseKeyOf(release), component);
      if (release.cni) cni = component;
    }
    return cni;
  }

  #createRelease(release: Release, dependsOn: pulumi.Resource[]): HelmRelease {
    const { stack, kubeconfig, observed } = this.#args;
    const key = releaseKeyOf(release);
    const component = new HelmRelease(
      key,
      { release, charts: stack, kubeconfig, observed: observed.releases.get(key) },
      { ...this.#providerOptions, dependsOn },
    );
    this.#createAfterObjects(release, component);
    return component;
  }

  /**
   * Creates the objects in a release's `after/` folder. They are siblings of the release component
   * rather than its children, so that releases that depend on it do not also wait for them.
   */
  #createAfterObjects(release: Release, dependsOn: HelmRelease): void {
    const { stack, kubeconfig } = this.#args;
    const key = releaseKeyOf(release);
    const objects = objectsAfterRelease(stack, key);
    if (objects.length === 0) return;

    if (release.lifecycle === "managed") {
      const opts = { ...this.#providerOptions, dependsOn };
      new KubernetesObjects(`${key}-after`, { objects, wait: true }, opts);
      return;
    }
    const observed = this.#args.observed.releases.get(key);
    const hasWork =
      observed && observed.lifecycle !== "managed" && observed.missingObjects.length > 0;
    const task = { kind: "objects", objects } as const;
    new AppStep(`${key}-after`, { task, kubeconfig, hasWork }, { parent: this, dependsOn });
  }
}
