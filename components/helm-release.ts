import { Release } from "@pulumi/kubernetes/helm/v3/release.js";
import * as pulumi from "@pulumi/pulumi";
import { type ChartSettings, chartPath, resolveChart } from "../lib/config/apps/charts.ts";
import { type Release as DeclaredRelease, releaseKeyOf } from "../lib/config/apps/types.ts";
import { connect } from "../lib/releases/connect.ts";
import type { ObservedRelease } from "../lib/releases/observe.ts";
import { prepareManagedRelease } from "../lib/releases/releases.ts";
import { Component } from "./component.ts";
import { throwForPulumi } from "./program/log.ts";
import { AppStep } from "./steps/app-command.ts";
import { omitUnsetProperties } from "./unset-properties.ts";

/** The arguments of {@link HelmRelease}. */
export interface HelmReleaseArgs {
  /** The content of `release.yaml` and `values.yaml`. */
  readonly release: DeclaredRelease;
  /** Where charts come from and where they are kept. */
  readonly charts: ChartSettings;
  /** An administrator's kubeconfig. */
  readonly kubeconfig: pulumi.Input<string>;
  /** The release's state in the cluster. Undefined if it could not be read. */
  readonly observed?: ObservedRelease;
}

/**
 * A Helm release. A managed release follows its declaration, and a bootstrap release is only
 * installed if it is absent. A `crds` release only creates its missing CRDs. Deleting the
 * component removes nothing from the cluster.
 */
export class HelmRelease extends Component {
  constructor(name: string, args: HelmReleaseArgs, opts?: pulumi.ComponentResourceOptions) {
    super("HelmRelease", name, opts);
    if (args.release.lifecycle === "managed") this.#manage(name, args);
    else this.#installIfAbsent(name, args);
    this.registerOutputs();
  }

  /**
   * Creates a command that installs the release only if it is missing. Pulumi's `Release` resource
   * is unsuitable: after a refresh it would revert Flux's upgrades, even with `ignoreChanges`.
   */
  #installIfAbsent(resourceName: string, args: HelmReleaseArgs): void {
    const { charts, kubeconfig, observed } = args;
    const { namespace, name, values, storageNamespace, options, timeout = 300 } = args.release;
    const chart = resolveChart(charts, args.release);
    const release = {
      namespace,
      name,
      chart,
      values,
      storageNamespace,
      options,
      timeoutSeconds: timeout,
    };
    const kind = args.release.lifecycle === "crds" ? "crds" : "release";
    const hasWork = observed?.lifecycle !== "managed" && observed?.needsInstall;
    new AppStep(
      `${resourceName}-install`,
      { task: { kind, release }, kubeconfig, hasWork },
      { parent: this, dependsOn: this.childOptions.dependsOn },
    );
  }

  #manage(resourceName: string, args: HelmReleaseArgs): void {
    const { release, charts, observed } = args;
    const chart = chartPath(charts, release);
    // An imported release has the timeout 0, which stands for Helm's default.
    const { namespace, name, version, values, timeout = 0 } = release;
    const isImportable = observed?.lifecycle === "managed" && observed.importable;
    new Release(
      resourceName,
      { namespace, name, chart, version, values, timeout },
      {
        ...this.childOptions,
        retainOnDelete: true,
        transformations: [omitUnsetProperties()],
        import: isImportable ? releaseKeyOf(release) : undefined,
        hooks: pulumi.runtime.isDryRun() ? undefined : createHooks(resourceName, args),
      },
    );
  }
}

/** Creates hooks that refuse an unsafe install or upgrade, and upgrade the CRDs first. */
function createHooks(name: string, { release, charts, kubeconfig }: HelmReleaseArgs) {
  const chart = chartPath(charts, release);
  const createHook = (operation: "create" | "update") =>
    new pulumi.ResourceHook(`${name}-before-${operation}`, async () => {
      const text = await new Promise<string>((resolve) => pulumi.output(kubeconfig).apply(resolve));
      await prepareManagedRelease(connect(text), { ...release, chart }, operation).catch(
        throwForPulumi,
      );
    });
  return { beforeCreate: [createHook("create")], beforeUpdate: [createHook("update")] };
}
