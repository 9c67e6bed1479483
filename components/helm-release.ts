import { Release } from "@pulumi/kubernetes/helm/v3/release.js";
import * as pulumi from "@pulumi/pulumi";
import { type ChartSettings, chartPath, resolveChart } from "../lib/config/apps/charts.ts";
import { type Release as DeclaredRelease, releaseKeyOf } from "../lib/config/apps/types.ts";
import type { RepositoryTexts } from "../lib/config/secrets/repository-texts.ts";
import { connectApps } from "../lib/releases/connect.ts";
import { describeRevision } from "../lib/releases/drift-repair.ts";
import { describeUndeclared, type ObservedRelease } from "../lib/releases/observe.ts";
import { assertUpgradePasses } from "../lib/releases/plan.ts";
import { prepareManagedRelease } from "../lib/releases/releases.ts";
import type { Corrections } from "../lib/releases/task.ts";
import { failureOf } from "../lib/rollout/model/events.ts";
import { explainRelease } from "../lib/rollout/observe/pod-errors.ts";
import { releaseStepNameOf } from "../lib/rollout/plan/steps.ts";
import { disruptsPods } from "../lib/rollout/plan/window.ts";
import type { AppRequest } from "../lib/steps/protocol.ts";
import { UserError } from "../lib/util/errors.ts";
import { markPrivateTexts } from "./private-texts.ts";
import { awaitOutput } from "./program/await-output.ts";
import { log, throwForPulumi } from "./program/log.ts";
import type { ReleaseTracker } from "./program/releases.ts";
import { type Rollout, RolloutStep } from "./rollout-step.ts";
import { Step, type WithInputs } from "./step.ts";

/** What the step of an app needs besides its task: the cluster, a kubeconfig and the secrets. */
export type AppAccess = WithInputs<Omit<AppRequest, "kind" | "task">>;

/** The arguments of {@link HelmRelease}. */
export interface HelmReleaseArgs {
  /** The content of `release.yaml` and `values.yaml`. */
  readonly release: DeclaredRelease;
  /** Where charts come from and where they are kept. */
  readonly charts: ChartSettings;
  /** What git has of the user's files. Any other value is encrypted. */
  readonly repository?: RepositoryTexts;
  /** How to reach the cluster without the Kubernetes provider. */
  readonly access: AppAccess;
  /** The release's state in the cluster. Undefined if it could not be read. */
  readonly observed?: ObservedRelease;
  /** Set if the release's values are to be corrected, because Flux has never synced. */
  readonly corrections?: Corrections;
  readonly rollout: Rollout;
  readonly tracker: ReleaseTracker;
}

/**
 * A Helm release. Its lifecycle decides which resources it has. Deleting the component removes
 * nothing from the cluster. Whatever depends on the component waits until the release is ready.
 * `lib/rollout/actions/release.ts` describes the sequence of a change.
 */
export class HelmRelease extends pulumi.ComponentResource {
  /** The resource that installs the release. */
  readonly installer: Release | Step;
  /**
   * Whether this run has changed the release, or would change it if it is a preview. Only Pulumi's
   * engine knows that, because it also depends on a refresh, an import or an earlier failure.
   */
  readonly hasChanged: Promise<boolean>;
  #isChanging = false;
  /** The step that waits for the release's workloads. Undefined if Helm does that. */
  readonly #verifier: Promise<Step> | undefined;

  constructor(name: string, args: HelmReleaseArgs, opts?: pulumi.ComponentResourceOptions) {
    super("phoebe:index:HelmRelease", name, {}, opts);
    const { release, rollout } = args;
    const isManaged = release.lifecycle === "managed";
    this.installer = isManaged ? this.#manage(name, args) : this.#installIfAbsent(name, args);
    rollout.register(name, [this.installer]);
    // A resource gets its URN when its operation has finished, also in a preview.
    this.hasChanged = awaitOutput(this.installer.urn).then(() => this.#isChanging);

    const step = releaseStepNameOf(name);
    if (!rollout.has(step)) return;
    this.#verifier = this.hasChanged.then(
      (hasChanged) =>
        new RolloutStep(
          step,
          { rollout, changedReleases: hasChanged ? [name] : [] },
          { parent: this },
        ),
    );
  }

  /** Pulumi awaits this before it lists the children for another resource's `dependsOn`. */
  protected override async initialize(): Promise<void> {
    // `super()` calls this method before the fields are set.
    await Promise.resolve();
    await this.#verifier;
    this.registerOutputs();
  }

  #manage(resourceName: string, args: HelmReleaseArgs): Release {
    const { release, charts, observed } = args;
    // An imported release has the timeout 0, which stands for Helm's default.
    const { namespace, name, version, timeout = 0 } = release;
    const values = markPrivateTexts(release.values, args.repository);
    const { importable, undeclared, replaces, restores, hasStaleValues, isHeld } =
      observed?.lifecycle === "managed" ? observed : {};
    const inputs = {
      // Otherwise Helm reuses the previous values when none are declared.
      resetValues: true,
      // The next step waits instead. lib/rollout/health/release.ts says why.
      skipAwait: true,
      // Pulumi compares the files with its state, which knows nothing of a rollback or an edit by
      // hand, and may lack a killed or failed upgrade. So change an input to make Pulumi upgrade.
      description: replaces ? describeRevision(replaces, restores) : undefined,
    };
    // Ignore these inputs unless they are needed. Otherwise they would cause an upgrade, for
    // example after an import.
    const ignoreChanges = [
      ...(hasStaleValues ? [] : ["resetValues"]),
      ...(replaces ? [] : ["skipAwait", "description"]),
      // The chart's path is the same for all versions, so these are all that the files can change.
      ...(isHeld ? ["version", "values", "timeout"] : []),
    ];
    const noteChange = new pulumi.ResourceHook(
      `${resourceName}-changes`,
      () => {
        this.#isChanging = true;
      },
      { onDryRun: true },
    );
    return new Release(
      resourceName,
      { namespace, name, chart: chartPath(charts, release), version, values, timeout, ...inputs },
      {
        parent: this,
        retainOnDelete: true,
        ignoreChanges,
        import: importable ? releaseKeyOf(release) : undefined,
        hooks: {
          beforeCreate: [
            noteChange,
            ...(undeclared ? [adoptionWarningHook(resourceName, undeclared)] : []),
            preparationHook(resourceName, args, "create"),
          ],
          beforeUpdate: [noteChange, preparationHook(resourceName, args, "update")],
          onError: [explanationHook(resourceName, args)],
        },
      },
    );
  }

  /**
   * Pulumi's `Release` resource is unsuitable here: after a refresh it would revert Flux's
   * upgrades, even with `ignoreChanges`. Registering it only while the release is absent would show
   * a deletion in the second run.
   */
  #installIfAbsent(resourceName: string, args: HelmReleaseArgs): Step {
    const { charts, access, observed, corrections } = args;
    const { namespace, name, values, storageNamespace, options, timeout = 300 } = args.release;
    const release = {
      namespace,
      name,
      chart: resolveChart(charts, args.release),
      values,
      storageNamespace,
      cni: args.release.cni,
      options,
      timeoutSeconds: timeout,
    };
    const kind = args.release.lifecycle === "crds" ? "crds" : "release";
    const task = { kind, release, ...(corrections && { corrections }) } as const;
    const isMissing =
      corrections !== undefined ||
      (observed && observed.lifecycle !== "managed" && observed.needsInstall);
    this.#isChanging = isMissing === true && args.release.cni;
    return new Step(
      resourceName,
      { request: { kind: "app", ...access, task }, trigger: { when: "new-or-missing", isMissing } },
      { parent: this },
    );
  }
}

/**
 * Returns a hook that says why a running release is not adopted. Pulumi only creates a release that
 * its state lacks, so a release that is already adopted gets no warning.
 */
function adoptionWarningHook(resourceName: string, undeclared: readonly string[]) {
  const warning =
    `${resourceName} cannot be adopted, because previews would show its values. It ` +
    describeUndeclared(undeclared);
  return new pulumi.ResourceHook(`${resourceName}-not-adopted`, () => log("warn", warning), {
    onDryRun: true,
  });
}

/**
 * Returns a hook that refuses an unsafe install or upgrade, adds the release to the baseline, deletes
 * the revisions that a killed run left pending, upgrades the CRDs, and undoes a failed upgrade. It
 * does not run in a preview.
 *
 * Hooks are the only code outside a step that writes to the cluster. This hook has to run exactly
 * when the provider installs or upgrades the release. Only Pulumi's engine knows when that is,
 * because the decision also depends on a refresh, an import or an earlier failure. A step would
 * have to guess, and a wrong guess would replace the CRDs of a release that stays as it is.
 */
function preparationHook(
  resourceName: string,
  { release, charts, access, observed, rollout, tracker }: HelmReleaseArgs,
  operation: "create" | "update",
): pulumi.ResourceHook {
  const prepare = async () => {
    const context = connectApps(await awaitOutput(pulumi.output(access.kubeconfig)));
    const chart = chartPath(charts, release);
    const beforeChange = async () => {
      if (operation === "create") return tracker.begin(release, operation);
      const { isHeld, isRevert } = observed?.lifecycle === "managed" ? observed : {};
      if (isHeld || release.paused) throw new UserError(describeForcedUpgrade(resourceName));
      const { stack, plan } = rollout.planned;
      const changed = plan.work.unverifiedReleases;
      const change = await assertUpgradePasses(
        context,
        { ...release, chart },
        stack.allow,
        changed,
        tracker.findLostMembers,
      );
      await tracker.begin(release, operation, !isRevert && disruptsPods(change));
    };
    await prepareManagedRelease(context, { ...release, chart }, operation, beforeChange).catch(
      (error) => {
        tracker.fail(release, failureOf(error));
        throwForPulumi(error);
      },
    );
  };
  return new pulumi.ResourceHook(`${resourceName}-before-${operation}`, prepare, {
    onDryRun: false,
  });
}

/** Pulumi upgrades a release despite `ignoreChanges` after a refresh, an import or a failed upgrade. */
const describeForcedUpgrade = (name: string) =>
  `${name} has to stay as it runs, but Pulumi would upgrade it. Run this without --refresh. If its ` +
  "last upgrade has failed, or Pulumi has yet to adopt it, declare the running version and values, " +
  "and apply them once without paused.";

/**
 * Returns a hook that says why a failed release's pods are not ready, which the provider's error
 * omits.
 */
function explanationHook(resourceName: string, { release, access, tracker }: HelmReleaseArgs) {
  return new pulumi.ErrorHook(`${resourceName}-on-error`, async () => {
    if (pulumi.runtime.isDryRun()) return false;
    tracker.fail(release, `Helm could not apply ${resourceName}. Pulumi shows Helm's error.`);
    const { api } = connectApps(await awaitOutput(pulumi.output(access.kubeconfig)));
    for (const cause of await explainRelease(api, release))
      log("warn", `${releaseKeyOf(release)} is not ready: ${cause}`);
    // True would make Pulumi try again.
    return false;
  });
}
