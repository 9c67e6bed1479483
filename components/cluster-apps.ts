import type * as pulumi from "@pulumi/pulumi";
import type { ChartSettings } from "../lib/config/apps/charts.ts";
import {
  identityOf,
  type KubernetesObject,
  type Release,
  releaseKeyOf,
} from "../lib/config/apps/types.ts";
import type { OpenedStack } from "../lib/config/load.ts";
import {
  type ObservedApps,
  objectsAfterRelease,
  prerequisitesOf,
} from "../lib/releases/observe.ts";
import { Component } from "./component.ts";
import { HelmRelease } from "./helm-release.ts";
import { KubernetesObjects } from "./kubernetes-objects.ts";
import { AppStep } from "./steps/app-command.ts";

/** The arguments of {@link ClusterApps}. */
export interface ClusterAppsArgs {
  /** The declared apps, with their secrets filled in. */
  readonly stack: ChartSettings & Pick<OpenedStack, "namespaces" | "manifests" | "releases">;
  /** An administrator's kubeconfig that points to a control plane node. */
  readonly kubeconfig: pulumi.Input<string>;
  /** The state of the declared releases and objects in the cluster. */
  readonly observed: ObservedApps;
  /** The step after which an API server is ready. Every object and release waits for it. */
  readonly bootstrap: pulumi.Resource;
  /** The steps that configure the nodes. Every release except the CNI waits for them. */
  readonly nodeSteps: readonly pulumi.Resource[];
}

/**
 * Everything that runs in the cluster: namespaces, CRDs, manifests, the CNI, then other releases.
 * In `provider`, pass the Kubernetes provider.
 */
export class ClusterApps extends Component {
  /** The release that provides the pod network, if the stack declares one. */
  readonly cni: HelmRelease | undefined;
  readonly #args: ClusterAppsArgs;

  constructor(name: string, args: ClusterAppsArgs, opts?: pulumi.ComponentResourceOptions) {
    super("ClusterApps", name, opts);
    this.#args = args;
    this.cni = this.#createReleases(this.#createPrerequisites(name));
    this.registerOutputs();
  }

  #createPrerequisites(name: string): pulumi.Resource[] {
    const { stack, bootstrap } = this.#args;
    const { managed, createOnly } = prerequisitesOf(stack);
    const isNamespace = ({ kind }: KubernetesObject) => kind === "Namespace";
    const managedNamespaces = stack.namespaces.map((metadata) => ({
      apiVersion: "v1",
      kind: "Namespace",
      metadata,
    }));

    // Each stage waits for all earlier ones.
    const created = [bootstrap];
    created.push(...this.#createOnce("flux-namespaces", createOnly.filter(isNamespace), created));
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
    const opts = { ...this.childOptions, dependsOn: [...after] };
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
    const dependsOn = [...after];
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
      { ...this.childOptions, dependsOn },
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
      const opts = { ...this.childOptions, dependsOn };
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
