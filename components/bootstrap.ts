import * as pulumi from "@pulumi/pulumi";
import { type NodeSpec, sortByHostname } from "../lib/rollout/model/declared.ts";
import { entryOf } from "../lib/rollout/plan/steps.ts";
import { type Rollout, RolloutStep } from "./rollout-step.ts";

/** The arguments of {@link Bootstrap}. */
export interface BootstrapArgs {
  /** The nodes that run etcd. */
  readonly controlPlane: readonly NodeSpec[];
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
    const controlPlane = sortByHostname(args.controlPlane).map(entryOf);
    this.step = new RolloutStep(
      name,
      { kind: "bootstrap", controlPlane, rollout: args.rollout },
      { parent: this, protect: true },
    );
    this.registerOutputs();
  }
}
