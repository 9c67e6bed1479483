import type * as pulumi from "@pulumi/pulumi";
import { Component } from "./component.ts";
import type { StepGraph } from "./steps/step-graph.ts";

/** The arguments of {@link Bootstrap}. */
export interface BootstrapArgs {
  /** Creates the steps of the rollout, each of which is a Pulumi `Command`. */
  readonly steps: StepGraph;
}

/**
 * Bootstraps etcd once. Its resource is protected, so that `pulumi destroy` cannot delete the
 * record that this cluster has already been bootstrapped.
 */
export class Bootstrap extends Component {
  /** The step after which an API server is ready. */
  readonly step: pulumi.Resource;

  constructor(name: string, { steps }: BootstrapArgs, opts?: pulumi.ComponentResourceOptions) {
    super("Bootstrap", name, opts);
    this.step = steps.create("bootstrap", { parent: this, protect: true });
    this.registerOutputs();
  }
}
