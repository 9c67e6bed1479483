import { Release } from "@pulumi/kubernetes/helm/v3/release.js";
import type * as pulumi from "@pulumi/pulumi";
import { type Release as Declared, keyOf } from "../config/apps.ts";
import { chartPath } from "../config/charts.ts";
import { Component } from "./component.ts";

/** A Helm release. Removed here, it stays in the cluster; one that runs there already is taken over. */
export class HelmRelease extends Component {
  constructor(
    declared: Declared,
    {
      clusterName,
      isRunning,
      beforeCreate,
    }: { clusterName: string; isRunning: boolean; beforeCreate: pulumi.ResourceHook[] },
    options?: pulumi.ComponentResourceOptions,
  ) {
    super("HelmRelease", keyOf(declared), options);
    const { name, namespace, version, values, timeout, lifecycle } = declared;
    new Release(
      keyOf(declared),
      // Helm takes 0 for its own 300 seconds, and an import has it.
      {
        name,
        namespace,
        chart: chartPath(clusterName, declared),
        version,
        values,
        timeout: timeout ?? 0,
      },
      {
        ...this.child,
        retainOnDelete: true,
        hooks: { beforeCreate },
        import: isRunning ? keyOf(declared) : undefined,
        // Of lifecycle bootstrap it is Flux's affair what becomes of it.
        ignoreChanges: lifecycle === "bootstrap" ? ["chart", "version", "values", "timeout"] : [],
      },
    );
    this.registerOutputs();
  }
}
