import * as pulumi from "@pulumi/pulumi";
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
import { type AppAccess, HelmRelease } from "./helm-release.ts";
import { manageObjects } from "./kubernetes-objects.ts";
import { Step } from "./step.ts";

/** The arguments of {@link ClusterApps}. */
export interface ClusterAppsArgs {
  /** The declared apps, with their secrets filled in. */
  readonly stack: ChartSettings & Pick<OpenedStack, "namespaces" | "manifests" | "releases">;
  /** The state of the declared releases and objects in the cluster. */
  readonly observed: ObservedApps;
  /** How steps reach the cluster. */
  readonly access: AppAccess;
  /** The rollout's steps that the CNI's release, and that the other releases, wait for. */
  readonly waitsFor: Readonly<Record<"cni" | "others", readonly pulumi.Resource[]>>;
}

/**
 * Everything that runs in the cluster: namespaces, CRDs, manifests, the CNI, then other releases.
 * In `providers`, pass the Kubernetes provider.
 */
export class ClusterApps extends pulumi.ComponentResource {
  /** The release that provides the pod network, if the stack declares one. */
  readonly cni: HelmRelease | undefined;
  readonly #args: ClusterAppsArgs;

  constructor(name: string, args: ClusterAppsArgs, opts?: pulumi.ComponentResourceOptions) {
    super("phoebe:index:ClusterApps", name, {}, opts);
    this.#args = args;
    const { stack, waitsFor } = args;
    const { missingObjects } = args.observed;
    const { managed, createOnly } = prerequisitesOf(stack);
    const fluxNamespaces = createOnly.filter(({ kind }) => kind === "Namespace");
    const fluxManifests = createOnly.filter(({ kind }) => kind !== "Namespace");
    const namespaces = stack.namespaces.map((metadata) => ({
      apiVersion: "v1",
      kind: "Namespace",
      metadata,
    }));
    const crdReleases = stack.releases.filter(({ lifecycle }) => lifecycle === "crds");

    // What the releases need. Each stage waits for all earlier ones.
    const stages: pulumi.Resource[] = [];
    stages.push(...this.#createOnce("flux-namespaces", fluxNamespaces, missingObjects, stages));
    stages.push(...this.#manage(namespaces, stages));
    stages.push(...crdReleases.map((release) => this.#createRelease(release, stages)));
    stages.push(...this.#manage(managed, stages));
    stages.push(...this.#createOnce("flux-manifests", fluxManifests, missingObjects, stages));

    // The stack lists releases in dependency order.
    const releases = new Map<string, HelmRelease>();
    for (const release of stack.releases.filter(({ lifecycle }) => lifecycle !== "crds")) {
      const component = this.#createRelease(release, [
        ...stages,
        ...(release.cni ? waitsFor.cni : waitsFor.others),
        ...(this.cni ? [this.cni] : []),
        ...release.after.flatMap((other) => releases.get(other) ?? []),
      ]);
      releases.set(releaseKeyOf(release), component);
      if (release.cni) this.cni = component;
    }
    this.registerOutputs();
  }

  /**
   * Creates a release, and the objects in its `after/` folder. They are siblings of the release
   * rather than its children, so that releases that depend on it do not also wait for them.
   */
  #createRelease(release: Release, after: readonly pulumi.Resource[]): HelmRelease {
    const { stack, access } = this.#args;
    const key = releaseKeyOf(release);
    const observed = this.#args.observed.releases.get(key);
    const component = new HelmRelease(
      key,
      { release, charts: stack, access, observed },
      { parent: this, dependsOn: [...after] },
    );

    const objects = objectsAfterRelease(stack, key);
    if (release.lifecycle === "managed") {
      this.#manage(objects, [component], { wait: true });
    } else {
      const missing = observed?.lifecycle === "managed" ? [] : observed?.missingObjects;
      this.#createOnce(`${key}-after`, objects, missing, [component]);
    }
    return component;
  }

  /** Keeps objects up to date. */
  #manage(
    objects: readonly KubernetesObject[],
    after: readonly pulumi.Resource[],
    { wait = false } = {},
  ): pulumi.Resource[] {
    const { kubeconfig } = this.#args.access;
    return manageObjects({ objects, wait, kubeconfig }, { parent: this, dependsOn: after });
  }

  /**
   * Creates objects for Flux to take over. Returns no resource if there are no objects.
   *
   * @param missing - Names the objects that do not exist in the cluster. Undefined if unknown.
   */
  #createOnce(
    name: string,
    objects: readonly KubernetesObject[],
    missing: readonly string[] | undefined,
    after: readonly pulumi.Resource[],
  ): pulumi.Resource[] {
    if (objects.length === 0) return [];
    const task = { kind: "objects", objects } as const;
    const request = { kind: "app", ...this.#args.access, task } as const;
    const isMissing = missing && objects.some((object) => missing.includes(identityOf(object)));
    const trigger = { when: "new-or-missing", isMissing } as const;
    return [new Step(name, { request, trigger }, { parent: this, dependsOn: [...after] })];
  }
}
