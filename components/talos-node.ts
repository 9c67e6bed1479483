import * as pulumi from "@pulumi/pulumi";
import { isControlPlane, type NodeSpec } from "../lib/rollout/model/declared.ts";
import { type Rollout, RolloutStep } from "./rollout-step.ts";

type Dependencies = pulumi.Input<pulumi.Resource>[];

/** The arguments of {@link TalosNode}. */
export interface TalosNodeArgs {
  /** The node's address, Talos version, schematic and machine config. */
  readonly node: NodeSpec;
  /** The version that the control plane has to run before the node gets its config. */
  readonly kubernetesVersion: string;
  /**
   * What a control plane node's upgrade waits for. A worker upgrades as part of its `apply` step.
   */
  readonly upgradeAfter?: Dependencies;
  /** What the node's installation, or a change of its config, waits for. */
  readonly configureAfter: Dependencies;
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
  /** The step after which the node runs its declared Talos version. */
  readonly upgraded: RolloutStep;
  /** The step after which the node has its declared config. */
  readonly configured: RolloutStep;
  /** Both steps, or a worker's only one. */
  readonly steps: readonly RolloutStep[];

  constructor(name: string, args: TalosNodeArgs, opts?: pulumi.ComponentResourceOptions) {
    super("phoebe:index:TalosNode", name, {}, opts);
    const { node, kubernetesVersion, rollout } = args;

    const upgrade = isControlPlane(node)
      ? new RolloutStep(
          `${name}-upgrade`,
          { kind: "upgrade", node, rollout },
          { parent: this, dependsOn: args.upgradeAfter },
        )
      : undefined;
    // This step installs the node, upgrades a worker, and applies the config. Its name is the same
    // for both roles, so that a node keeps its recorded generation when its role is edited.
    this.configured = new RolloutStep(
      `${name}-apply`,
      { kind: "apply", node, kubernetesVersion, rollout },
      { parent: this, dependsOn: args.configureAfter },
    );
    this.upgraded = upgrade ?? this.configured;
    this.steps = upgrade ? [upgrade, this.configured] : [this.configured];
    this.hostname = name;
    this.registerOutputs();
  }
}
