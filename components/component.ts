import * as pulumi from "@pulumi/pulumi";

/**
 * A component that passes `dependsOn` and `provider` on to its children. If it waited for them
 * itself, it would be registered late and delay the rest of the program.
 */
export abstract class Component extends pulumi.ComponentResource {
  /** The options for its children. */
  protected readonly childOptions: pulumi.CustomResourceOptions;

  constructor(
    type: string,
    name: string,
    { dependsOn, provider, ...options }: pulumi.ComponentResourceOptions = {},
  ) {
    super(`phoebe:index:${type}`, name, {}, options);
    this.childOptions = { parent: this, dependsOn, provider };
  }
}
