import type * as pulumi from "@pulumi/pulumi";

/**
 * Returns a transformation that drops a resource's unset properties. The engine receives the same
 * request, but the dropped properties cannot be read from the resource object.
 *
 * Generated SDKs pass every property of a resource type, and Pulumi's runtime captures several
 * stack traces for each one. That is most of the time that it takes to construct a resource.
 *
 * @param outputs - The output properties to keep, because the program reads them.
 */
export function omitUnsetProperties(...outputs: string[]): pulumi.ResourceTransformation {
  return ({ props, opts }) => {
    const used = Object.entries(props).filter(
      ([name, value]) => value !== undefined || outputs.includes(name),
    );
    return { props: Object.fromEntries(used), opts };
  };
}
