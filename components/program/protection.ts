/**
 * Finds out whether the program protects its machines. A resource does not show its options, so a
 * stack transformation notes them. It changes none.
 */

import * as pulumi from "@pulumi/pulumi";
import type { RecordedMachine } from "../../lib/config/from-program.ts";
import { UserError } from "../../lib/util/errors.ts";
import { docLink } from "../../lib/util/paths.ts";
import { throwForPulumi } from "./log.ts";

/** What a resource's options say, including those that it inherits from its parents. */
interface Protection {
  readonly isProtected: boolean;
  /** Whether the stack only reads it, as it does a StackReference, or the result of `get`. */
  readonly isExternal: boolean;
  /** Whether it may have had another URN in the last run. */
  readonly hasAliases: boolean;
}

/** Returns a resource's protection. Undefined if it was created before the watch began. */
export type ProtectionReader = (resource: pulumi.Resource) => Protection | undefined;

/** The error for a machine without `protect: true`. */
export const unprotectedError = (hostname: string) =>
  new UserError(
    `The machine of ${hostname} needs the resource option protect: true. Without it, Pulumi can ` +
      "delete the machine of a running node.\nTo remove or replace a machine, see " +
      `${docLink("guides/extend-the-program.md#remove-or-replace-a-machine")}.`,
  );

/**
 * Watches the resources that the program creates from now on.
 *
 * @param kept - The machines that must not lose their protection. Pulumi replaces a resource as soon
 *   as it is registered without protection, which may be long before the program reaches
 *   `TalosCluster`. So the constructor of such a resource throws.
 */
export function watchProtection(kept: readonly RecordedMachine[]): ProtectionReader {
  const seen = new WeakMap<pulumi.Resource, Protection>();
  pulumi.runtime.registerStackTransformation(({ resource, type, name, opts }) => {
    const parent = opts.parent && seen.get(opts.parent);
    const protection = {
      isProtected: opts.protect ?? parent?.isProtected ?? false,
      isExternal: opts.id !== undefined,
      hasAliases: Boolean(opts.aliases?.length || parent?.hasAliases),
    };
    seen.set(resource, protection);
    // In a URN, the types of the parents precede the resource's own, each followed by `$`.
    const isThis = ({ urn }: RecordedMachine) =>
      ["::", "$"].some((separator) => urn.endsWith(`${separator}${type}::${name}`));
    const machine = protection.isProtected ? undefined : kept.find(isThis);
    return machine && throwForPulumi(unprotectedError(machine.hostname));
  });
  return (resource) => seen.get(resource);
}
