import * as pulumi from "@pulumi/pulumi";
import type { PlannedStack } from "../lib/operations/plan-stack.ts";
import type { ClusterOutputs } from "./cluster-graph.ts";
import type { LoadedStack } from "./program/load-stack.ts";

/** The arguments of a {@link TalosCluster}. */
export interface TalosClusterArgs {
  /**
   * The result of `loadStack()`. The cluster is declared in the stack file, so that the `phoebe`
   * command reads the same declaration as `pulumi up`.
   */
  readonly stack: LoadedStack;
}

/**
 * A Talos cluster: its schematics, nodes and Helm releases. Create only one per stack.
 * With `dependsOn`, nodes are observed and installed after those resources exist.
 *
 * @example
 * const stack = await loadStack();
 * const machines = stack.nodes.map(({ hostname }) => new Vm(hostname, {}, { protect: true }));
 * const cluster = new TalosCluster("cluster", { stack }, { dependsOn: machines });
 */
export class TalosCluster extends pulumi.ComponentResource {
  /** An administrator's kubeconfig, which points to the cluster's endpoint. Secret. */
  readonly kubeconfig: pulumi.Output<string>;
  /** An administrator's talosconfig. Secret. */
  readonly talosconfig: pulumi.Output<string>;
  /** The path of the newest etcd snapshot, relative to the project. */
  readonly etcdSnapshot: pulumi.Output<string>;

  readonly #graph: Promise<ClusterOutputs>;

  constructor(name: string, { stack }: TalosClusterArgs, opts?: pulumi.ComponentResourceOptions) {
    const providers = [...stack.providers];
    super("phoebe:index:TalosCluster", name, {}, pulumi.mergeOptions(opts, { providers }));
    this.#graph = this.#createGraph(name, this.#plan(stack, opts));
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

  async #createGraph(name: string, planning: Promise<PlannedStack>): Promise<ClusterOutputs> {
    // A static import would delay `loadStack`. This one runs while the cluster is being read.
    const [planned, { ClusterGraph }] = await Promise.all([planning, import("./cluster-graph.ts")]);
    return new ClusterGraph(name, planned, this).create();
  }

  async #plan(stack: LoadedStack, opts?: pulumi.ComponentResourceOptions): Promise<PlannedStack> {
    const awaitsMachines = opts?.dependsOn !== undefined && !pulumi.runtime.isDryRun();
    // A resource gets its URN after its dependencies have been created.
    if (awaitsMachines) await new Promise((resolve) => this.urn.apply(resolve));
    return stack.plan(awaitsMachines);
  }
}
