import * as pulumi from "@pulumi/pulumi";
import type { OpenedStack } from "../config/load.ts";
import { bootstrapInput } from "../operations/inputs.ts";
import { Script } from "./script.ts";

/** The start of etcd, once in a cluster's life. It is protected: `pulumi destroy` stops here, before anything is gone. */
export class Bootstrap extends pulumi.ComponentResource {
  readonly script: Script;

  constructor(
    name: string,
    stack: OpenedStack,
    credentials: pulumi.Input<string>,
    { dependsOn, ...options }: { parent: pulumi.Resource; dependsOn: pulumi.Resource[] },
  ) {
    super("phoebe:Bootstrap", name, {}, options);
    const args = { verb: "bootstrap", input: bootstrapInput(stack), credentials };
    this.script = new Script(name, args, {
      parent: this,
      dependsOn,
      protect: true,
    });
    this.registerOutputs();
  }
}
