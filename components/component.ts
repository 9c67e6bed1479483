import * as pulumi from "@pulumi/pulumi";

/**
 * A component whose `dependsOn` and `provider` bind its resources. Bound itself, it would be registered late
 * and hold up the rest of the program.
 */
export abstract class Component extends pulumi.ComponentResource {
  /** Options of every resource in it. */
  protected readonly child: pulumi.CustomResourceOptions;

  constructor(
    type: string,
    name: string,
    { dependsOn, provider, ...options }: pulumi.ComponentResourceOptions = {},
  ) {
    super(`phoebe:${type}`, name, {}, options);
    this.child = { parent: this, dependsOn, provider };
  }
}
