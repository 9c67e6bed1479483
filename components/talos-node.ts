import * as pulumi from "@pulumi/pulumi";
import { Step, type StepArgs } from "./step.ts";

/** One of a node's steps. */
interface NodeStepArgs extends StepArgs {
  /** What the step waits for. */
  readonly after: pulumi.Input<pulumi.Input<pulumi.Resource>[]>;
}

/** The arguments of {@link TalosNode}. */
export interface TalosNodeArgs {
  /** Upgrades Talos on a control plane node. A worker's `config` step does that too. */
  readonly upgrade?: NodeStepArgs;
  /** Installs the node, or applies its machine config. */
  readonly config: NodeStepArgs;
}

/**
 * One node's Talos version and machine config.
 *
 * Each step has dependencies of its own, because Kubernetes is upgraded between a control plane
 * node's two steps.
 */
export class TalosNode extends pulumi.ComponentResource {
  /** The same as the component's name. */
  readonly hostname: string;
  /** The step after which the node runs its declared Talos version. */
  readonly upgraded: Step;
  /** The step after which the node has its declared config. */
  readonly configured: Step;
  /** Both steps, or a worker's only one. */
  readonly steps: readonly Step[];

  constructor(name: string, args: TalosNodeArgs, opts?: pulumi.ComponentResourceOptions) {
    super("phoebe:index:TalosNode", name, {}, opts);
    const createStep = (suffix: string, { after, ...step }: NodeStepArgs) =>
      new Step(`${name}-${suffix}`, step, { parent: this, dependsOn: after });

    const upgrade = args.upgrade && createStep("talos", args.upgrade);
    this.configured = createStep("config", args.config);
    this.upgraded = upgrade ?? this.configured;
    this.steps = upgrade ? [upgrade, this.configured] : [this.configured];
    this.hostname = name;
    this.registerOutputs();
  }
}
