import type * as pulumi from "@pulumi/pulumi";
import { isControlPlane, type NodeRef } from "../lib/rollout/model/declared.ts";
import { Component } from "./component.ts";
import type { StepGraph } from "./steps/step-graph.ts";

/** The arguments of {@link TalosNode}. */
export interface TalosNodeArgs {
  /** The node's hostname, address and role. */
  readonly node: NodeRef;
  /** Creates the node's steps (Pulumi `Command` resources), with their inputs and dependencies. */
  readonly steps: StepGraph;
}

/** One node's Talos version and machine config. A worker gets both in one step. */
export class TalosNode extends Component {
  /** The step after which the node has its declared config. */
  readonly configured: pulumi.Resource;

  constructor(
    name: string,
    { node, steps }: TalosNodeArgs,
    opts?: pulumi.ComponentResourceOptions,
  ) {
    super("TalosNode", name, opts);
    if (isControlPlane(node)) steps.create(`${node.hostname}-talos`, { parent: this });
    this.configured = steps.create(`${node.hostname}-config`, { parent: this });
    this.registerOutputs();
  }
}
