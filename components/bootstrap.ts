import * as pulumi from "@pulumi/pulumi";
import { type Rollout, RolloutStep } from "./rollout-step.ts";

/** The arguments of {@link Bootstrap}. */
export interface BootstrapArgs {
  readonly rollout: Rollout;
}

/**
 * Bootstraps etcd once, and waits for an API server. Its step is protected, so that
 * `pulumi destroy` cannot delete the record that this cluster has already been bootstrapped.
 */
export class Bootstrap extends pulumi.ComponentResource {
  /** The step after which an API server is ready. */
  readonly step: RolloutStep;

  constructor(name: string, args: BootstrapArgs, opts?: pulumi.ComponentResourceOptions) {
    super("phoebe:index:Bootstrap", name, {}, opts);
    this.step = new RolloutStep(name, args, { parent: this, protect: true });
    this.registerOutputs();
  }
}
