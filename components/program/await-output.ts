import type * as pulumi from "@pulumi/pulumi";

/**
 * Returns an output's value, for code that has to return a promise, such as a hook. It never
 * resolves if the value is unknown, as it may be in a preview.
 */
export function awaitOutput<T>(output: pulumi.Output<T>): Promise<T> {
  return new Promise((resolve) => output.apply(resolve));
}
