import type * as pulumi from "@pulumi/pulumi";
import { Component } from "./component.ts";
import type { StepGraph } from "./step-graph.ts";

/** The arguments of {@link Bootstrap}. */
export interface BootstrapArgs {
  /** The cluster's steps. */
  readonly steps: StepGraph;
}

/** Starts etcd once. It is protected, so that `pulumi destroy` cannot forget the cluster. */
export class Bootstrap extends Component {
  /** The step after which an API server is ready. */
  readonly step: pulumi.Resource;

  constructor(name: string, { steps }: BootstrapArgs, opts?: pulumi.ComponentResourceOptions) {
    super("Bootstrap", name, opts);
    this.step = steps.create("bootstrap", { parent: this, protect: true });
    this.registerOutputs();
  }
}
