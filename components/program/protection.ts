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

/** A type and a name that a resource has, or has had. */
interface Identity {
  readonly type: string;
  readonly name: string;
}

/**
 * Lists a resource's identity, followed by those of its aliases. As in Pulumi, a child whose name
 * begins with its parent's name follows the parent's aliases. An alias that is an Output is skipped.
 */
function listIdentities(
  own: Identity,
  aliases: pulumi.ResourceOptions["aliases"] = [],
  [parent, ...formerParents]: readonly Identity[] = [],
): Identity[] {
  const aliased = aliases.flatMap((alias): Identity[] => {
    const [, , types, ...rest] = typeof alias === "string" ? alias.split("::") : [];
    if (types) return [{ type: types.replace(/^.*\$/, ""), name: rest.join("::") }];
    if (pulumi.Output.isInstance(alias)) return [];
    const { type = own.type, name = own.name } = alias as pulumi.Alias;
    return typeof type === "string" && typeof name === "string" ? [{ type, name }] : [];
  });
  return [own, ...aliased].flatMap(({ type, name }) => {
    const suffix = parent && name.startsWith(parent.name) && name.slice(parent.name.length);
    const inherited = typeof suffix === "string" ? formerParents.map((it) => it.name + suffix) : [];
    return [name, ...inherited].map((each) => ({ type, name: each }));
  });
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
  const seen = new WeakMap<pulumi.Resource, Protection & { identities: Identity[] }>();
  pulumi.runtime.registerStackTransformation(({ resource, type, name, opts }) => {
    const parent = opts.parent && seen.get(opts.parent);
    const protection = {
      isProtected: opts.protect ?? parent?.isProtected ?? false,
      isExternal: opts.id !== undefined,
      hasAliases: Boolean(opts.aliases?.length || parent?.hasAliases),
    };
    const identities = listIdentities({ type, name }, opts.aliases, parent?.identities);
    seen.set(resource, { ...protection, identities });
    // In a URN, the types of the parents precede the resource's own, each followed by `$`.
    const isThis = ({ urn }: RecordedMachine) =>
      identities.some((each) =>
        ["::", "$"].some((separator) => urn.endsWith(`${separator}${each.type}::${each.name}`)),
      );
    const machine = protection.isProtected ? undefined : kept.find(isThis);
    return machine && throwForPulumi(unprotectedError(machine.hostname));
  });
  return (resource) => seen.get(resource);
}
