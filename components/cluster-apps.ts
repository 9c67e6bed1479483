import * as pulumi from "@pulumi/pulumi";
import type { ChartSettings } from "../lib/config/apps/charts.ts";
import {
  identityOf,
  type KubernetesObject,
  type Release,
  releaseKeyOf,
} from "../lib/config/apps/types.ts";
import type { OpenedStack } from "../lib/config/load.ts";
import { namespacesOf } from "../lib/releases/edited-objects.ts";
import type { ObservedFlux } from "../lib/releases/flux/observe.ts";
import {
  type ObservedApps,
  objectsAfterRelease,
  prerequisitesOf,
} from "../lib/releases/observe.ts";
import type { Corrections } from "../lib/releases/task.ts";
import { objectsStepNameOf } from "../lib/rollout/plan/steps.ts";
import { type AppAccess, HelmRelease, type HelmReleaseArgs } from "./helm-release.ts";
import { manageObjects, ObjectChanges } from "./kubernetes-objects.ts";
import { awaitOutput } from "./program/await-output.ts";
import { reportFlux } from "./program/flux.ts";
import { Step } from "./step.ts";
import { keepUnevaluatedSteps } from "./unevaluated-apps.ts";

/** The arguments of {@link ClusterApps}. */
export interface ClusterAppsArgs extends Pick<HelmReleaseArgs, "rollout" | "tracker"> {
  /** The declared apps, with their secrets filled in. */
  readonly stack: ChartSettings &
    Pick<OpenedStack, "namespaces" | "manifests" | "releases" | "unevaluated" | "repository">;
  /** The state of the declared releases and objects in the cluster. */
  readonly observed: ObservedApps;
  /** The state of Flux. Undefined if there is no Kubernetes API yet. */
  readonly flux?: ObservedFlux;
  /** How steps reach the cluster. */
  readonly access: AppAccess;
}

/**
 * Everything that runs in the cluster: namespaces, CRDs, manifests, the CNI, then other releases.
 * In `providers`, pass the Kubernetes provider.
 */
export class ClusterApps extends pulumi.ComponentResource {
  /** The release that provides the pod network, if the stack declares one. */
  readonly cni: HelmRelease | undefined;
  /** The releases that run pods, by `<namespace>/<release>`. */
  readonly releases = new Map<string, HelmRelease>();
  readonly #args: ClusterAppsArgs;
  /** The resources that write releases and objects to the cluster. */
  readonly #writers: pulumi.Resource[] = [];
  readonly #objectChanges: ObjectChanges;

  constructor(name: string, args: ClusterAppsArgs, opts?: pulumi.ComponentResourceOptions) {
    super("phoebe:index:ClusterApps", name, {}, opts);
    this.#args = args;
    this.#objectChanges = new ObjectChanges(args.tracker);
    const { stack, rollout } = args;
    const { missingObjects } = args.observed;
    const { managed, createOnly } = prerequisitesOf(stack);
    const fluxNamespaces = createOnly.filter(({ kind }) => kind === "Namespace");
    const fluxManifests = createOnly.filter(({ kind }) => kind !== "Namespace");
    const crdReleases = stack.releases.filter(({ lifecycle }) => lifecycle === "crds");

    // What the releases need. Each stage waits for all earlier ones.
    const stages: pulumi.Resource[] = [];
    stages.push(...this.#createOnce("flux-namespaces", fluxNamespaces, missingObjects, stages));
    stages.push(...this.#manage(namespacesOf(stack), stages));
    stages.push(...crdReleases.map((release) => this.#createRelease(release, [...stages])));
    stages.push(...this.#manage(managed, stages));
    stages.push(...this.#createOnce("flux-manifests", fluxManifests, missingObjects, stages));
    rollout.register("manifests", stages);

    for (const release of stack.releases.filter(({ lifecycle }) => lifecycle !== "crds")) {
      const key = releaseKeyOf(release);
      const component = this.#createRelease(release, rollout.dependenciesOf(key));
      this.releases.set(key, component);
      if (release.cni) this.cni = component;
    }
    keepUnevaluatedSteps(stack, args.access, this);
    this.registerOutputs(pulumi.runtime.isDryRun() ? {} : this.#reportFluxAtEnd());
  }

  /**
   * Lists the releases that this run has changed, and `manifests` if it has changed any object, once
   * Pulumi's engine has dealt with them all.
   */
  async listChanged(): Promise<string[]> {
    const changed = await Promise.all([...this.releases.values()].map((each) => each.hasChanged));
    // A resource gets its URN when its operation has finished, also in a preview.
    await Promise.all(this.#writers.map(({ urn }) => awaitOutput(urn)));
    const releases = [...this.releases.keys()].filter((_, index) => changed[index]);
    return this.#objectChanges.hasAny ? [...releases, "manifests"] : releases;
  }

  /**
   * Reports on Flux once all apps are done. Returns an empty set of outputs that resolves after the
   * report, so that Pulumi waits for the report.
   */
  #reportFluxAtEnd(): pulumi.Output<pulumi.Inputs> {
    const { stack, access } = this.#args;
    const hasChanged = this.#writers.some((each) => each instanceof Step && each.hasWork);
    // A resource gets its URN when its operation has finished.
    const finished = pulumi.all(this.#writers.map(({ urn }) => urn));
    const reported = pulumi.all([access.kubeconfig, finished]).apply(async ([kubeconfig]) => {
      await reportFlux(kubeconfig, stack, hasChanged);
      return {} as pulumi.Inputs;
    });
    return pulumi.unsecret(reported);
  }

  /**
   * Says which of these objects or releases are outdated, and which Flux objects are failing, for
   * the step that corrects them. Undefined if none is outdated.
   */
  #correctionsOf(ids: readonly string[]): Corrections | undefined {
    const { flux } = this.#args;
    const outdated = ids.filter((id) => flux?.outdated.includes(id));
    const failing = (flux?.readiness ?? []).filter(({ state }) => state === "failing");
    if (outdated.length === 0) return undefined;
    return { outdated, failing: failing.map(({ object }) => object) };
  }

  /**
   * Creates a release, and the objects in its `after/` folder. The objects are siblings of the
   * release rather than its children, so that dependent releases do not also wait for the objects.
   */
  #createRelease(release: Release, dependsOn: pulumi.Input<pulumi.Resource[]>): HelmRelease {
    const { stack, access, rollout, tracker } = this.#args;
    const key = releaseKeyOf(release);
    const observed = this.#args.observed.releases.get(key);
    const component = new HelmRelease(
      key,
      {
        release,
        charts: stack,
        repository: stack.repository,
        access,
        observed,
        corrections: this.#correctionsOf([key]),
        rollout,
        tracker,
      },
      { parent: this, dependsOn },
    );
    this.#writers.push(component.installer);

    const objects = objectsAfterRelease(stack, key);
    if (release.lifecycle === "managed") {
      rollout.register(objectsStepNameOf(key), this.#manage(objects, [component], { wait: true }));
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
    const resources = manageObjects(
      {
        objects,
        wait,
        kubeconfig,
        repository: this.#args.stack.repository,
        changes: this.#objectChanges,
        held: this.#args.observed.heldObjects,
      },
      { parent: this, dependsOn: after },
    );
    this.#writers.push(...resources);
    return resources;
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
    const corrections = this.#correctionsOf(objects.map(identityOf));
    const task = { kind: "objects", objects, ...(corrections && { corrections }) } as const;
    const request = { kind: "app", ...this.#args.access, task } as const;
    const isMissing =
      corrections !== undefined ||
      (missing && objects.some((object) => missing.includes(identityOf(object))));
    const trigger = { when: "new-or-missing", isMissing } as const;
    const step = new Step(name, { request, trigger }, { parent: this, dependsOn: [...after] });
    this.#writers.push(step);
    return [step];
  }
}
