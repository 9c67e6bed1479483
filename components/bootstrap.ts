import * as pulumi from "@pulumi/pulumi";
import { Step, type StepArgs } from "./step.ts";

/**
 * Bootstraps etcd once, and waits for an API server. Its step is protected, so that
 * `pulumi destroy` cannot delete the record that this cluster has already been bootstrapped.
 */
export class Bootstrap extends pulumi.ComponentResource {
  /** The step after which an API server is ready. */
  readonly step: Step;

  constructor(name: string, args: StepArgs, opts?: pulumi.ComponentResourceOptions) {
    super("phoebe:index:Bootstrap", name, {}, opts);
    this.step = new Step(name, args, { parent: this, protect: true });
    this.registerOutputs();
  }
}
