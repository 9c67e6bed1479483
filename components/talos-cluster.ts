import { Provider as CommandProvider } from "@pulumi/command/provider.js";
import * as pulumi from "@pulumi/pulumi";
import * as talos from "@pulumiverse/talos";
import type { PlannedStack } from "../rollout/plan-stack.ts";
import { ClusterGraph } from "./cluster-graph.ts";
import type { LoadedStack } from "./load-stack.ts";

/** The arguments of a {@link TalosCluster}. */
export interface TalosClusterArgs {
  /**
   * The result of `loadStack()`. The cluster is declared in the stack file, so that the `phoebe`
   * command reads the same declaration as `pulumi up`.
   */
  readonly stack: LoadedStack;
}

/**
 * A Talos cluster, from its schematics to its last release, as one dependency graph. A stack has
 * one. With `dependsOn`, nodes are observed and installed after those resources exist.
 *
 * @example
 * const stack = await loadStack();
 * const machines = stack.nodes.map(({ hostname }) => new Vm(hostname, {}, { protect: true }));
 * const cluster = new TalosCluster("cluster", { stack }, { dependsOn: machines });
 */
export class TalosCluster extends pulumi.ComponentResource {
  /** An administrator's kubeconfig, which names the cluster's endpoint. Secret. */
  readonly kubeconfig: pulumi.Output<string>;
  /** An administrator's talosconfig. Secret. */
  readonly talosconfig: pulumi.Output<string>;
  /** The path of the newest etcd snapshot, relative to the project. */
  readonly etcdSnapshot: pulumi.Output<string>;

  readonly #graph: Promise<ClusterGraph>;

  constructor(name: string, { stack }: TalosClusterArgs, opts?: pulumi.ComponentResourceOptions) {
    // Register the providers first, so that their plugins start while the cluster is being read.
    const providers = [
      new talos.Provider("phoebe", { imageFactoryUrl: stack.imageFactoryUrl }),
      new CommandProvider("phoebe"),
    ];
    super("phoebe:index:TalosCluster", name, {}, pulumi.mergeOptions(opts, { providers }));
    this.#graph = this.#plan(stack, opts).then((planned) => new ClusterGraph(name, planned, this));
    this.kubeconfig = pulumi.secret(this.#graph.then(({ kubeconfig }) => kubeconfig));
    this.talosconfig = pulumi.secret(this.#graph.then(({ talosconfig }) => talosconfig));
    this.etcdSnapshot = pulumi.output(this.#graph.then(({ etcdSnapshot }) => etcdSnapshot));
  }

  /** Pulumi awaits this before it lists the children for another resource's `dependsOn`. */
  protected override async initialize(): Promise<void> {
    // `super()` calls this method before the fields are set.
    await Promise.resolve();
    await this.#graph;
    this.registerOutputs({ kubeconfig: this.kubeconfig, talosconfig: this.talosconfig });
  }

  async #plan(stack: LoadedStack, opts?: pulumi.ComponentResourceOptions): Promise<PlannedStack> {
    const awaitsMachines = opts?.dependsOn !== undefined && !pulumi.runtime.isDryRun();
    // A resource gets its URN after its dependencies have been created.
    if (awaitsMachines) await new Promise((resolve) => this.urn.apply(resolve));
    return stack.plan(awaitsMachines);
  }
}
