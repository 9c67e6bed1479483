import * as pulumi from "@pulumi/pulumi";
import { type Rollout, RolloutStep } from "./rollout-step.ts";

/** The arguments of {@link TalosNode}. */
export interface TalosNodeArgs {
  /** The resources after which Image Factory serves the declared images. */
  readonly images: pulumi.Input<pulumi.Resource>[];
  readonly rollout: Rollout;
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
  /** The step after which the node has its declared config. */
  readonly configured: RolloutStep;
  /** Both steps, or a worker's only one. */
  readonly steps: readonly RolloutStep[];

  constructor(name: string, args: TalosNodeArgs, opts?: pulumi.ComponentResourceOptions) {
    super("phoebe:index:TalosNode", name, {}, opts);
    const { images, rollout } = args;
    const createStep = (step: string) =>
      new RolloutStep(step, { rollout }, { parent: this, dependsOn: images });

    const upgrade = rollout.has(`${name}-upgrade`) ? createStep(`${name}-upgrade`) : undefined;
    // This step installs the node, upgrades a worker, and applies the config. Its name is the same
    // for both roles, so that a node keeps its recorded generation when its role is edited.
    this.configured = createStep(`${name}-apply`);
    this.steps = upgrade ? [upgrade, this.configured] : [this.configured];
    this.hostname = name;
    this.registerOutputs();
  }
}
