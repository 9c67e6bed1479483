/**
 * Finds out whether the program protects its machines. A resource does not show its options, so a
 * stack transformation notes them. It changes none.
 */

import * as pulumi from "@pulumi/pulumi";
import { readPulumiOptions } from "../../lib/clients/pulumi-process.ts";
import type { RecordedMachine } from "../../lib/config/from-program.ts";
import type { StateResource } from "../../lib/config/pulumi-state.ts";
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
  /** Why this run could delete it, or the resource that it replaces, although that is protected. */
  readonly bypass: Bypass | undefined;
}

/**
 * A way past `protect: true`. Pulumi checks no protection when it replaces a resource with one that
 * the program imports or reads by another ID. It then deletes the old one, which may be the same
 * machine if the IDs only differ in their format.
 *
 * @see https://github.com/pulumi/pulumi/blob/v3.280.0/pkg/resource/deploy/step_generator.go
 */
type Bypass =
  | { readonly by: "ignore-protect" }
  | { readonly by: "import" | "get"; readonly storedId: string | undefined };

/** Compares a resource's options with its protected predecessor in the state, if it has one. */
function findBypass(
  opts: pulumi.CustomResourceOptions,
  stored: StateResource | undefined,
  ignoresProtect: boolean,
): Bypass | undefined {
  // An ID that is an Output is not known yet, so it counts as another one.
  if (opts.id !== undefined)
    return stored && opts.id !== stored.id ? { by: "get", storedId: stored.id } : undefined;
  const storedId = stored?.importID || stored?.id;
  if (stored && opts.import && opts.import !== storedId) return { by: "import", storedId };
  return ignoresProtect ? { by: "ignore-protect" } : undefined;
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

/** The error for a machine without `protect: true`, or with a way past that option. */
export function unprotectedError(hostname: string, bypass?: Bypass): UserError {
  const guide = docLink("guides/extend-the-program.md#remove-or-replace-a-machine");
  return new UserError(
    `${describeExposure(hostname, bypass)}\nTo remove or replace a machine, see ${guide}.`,
  );
}

function describeExposure(hostname: string, bypass: Bypass | undefined): string {
  switch (bypass?.by) {
    case undefined:
      return (
        `The machine of ${hostname} needs the resource option protect: true. Without it, Pulumi ` +
        "can delete the machine of a running node."
      );
    case "ignore-protect":
      return (
        "With --ignore-protect, Pulumi can delete the machines of running nodes, such as " +
        `${hostname}.\nRemove the option, or unset PULUMI_OPTION_IGNORE_PROTECT. To delete or ` +
        "replace another protected resource, run pulumi state unprotect for it."
      );
    case "import":
      return (
        `The resource option import of the machine of ${hostname} is not ${bypass.storedId}, as ` +
        "in Pulumi's state. Pulumi would delete that machine, although it is protected.\n" +
        "Remove the option, which a machine in the state does not need."
      );
    case "get":
      return (
        `The program reads the machine of ${hostname} by an ID that may not be ` +
        `${bypass.storedId}, as in Pulumi's state. Pulumi would then delete that machine, ` +
        "although it is protected.\nUndo the edit, or pass that ID as a plain string."
      );
  }
}

/**
 * Watches the resources that the program creates from now on.
 *
 * @param kept - The machines that must not lose their protection. Pulumi replaces a resource as soon
 *   as it is registered without protection, which may be long before the program reaches
 *   `TalosCluster`. So the constructor of such a resource throws.
 * @param resources - The resources in Pulumi's state.
 * @throws {UserError} If this is an update that ignores the protection of a kept machine.
 */
export function watchProtection(
  kept: readonly RecordedMachine[],
  resources: readonly StateResource[],
): ProtectionReader {
  const { mayUpdate, ignoresProtect } = readPulumiOptions();
  if (mayUpdate && ignoresProtect && kept[0])
    throw unprotectedError(kept[0].hostname, { by: "ignore-protect" });

  const guarded = resources.filter((each) => each.protect && !each.external && !each.delete);
  const seen = new WeakMap<pulumi.Resource, Protection & { identities: Identity[] }>();
  pulumi.runtime.registerStackTransformation(({ resource, type, name, opts }) => {
    const parent = opts.parent && seen.get(opts.parent);
    const identities = listIdentities({ type, name }, opts.aliases, parent?.identities);
    // In a URN, the types of the parents precede the resource's own, each followed by `$`.
    const isThis = ({ urn }: { readonly urn: string }) =>
      identities.some((each) =>
        ["::", "$"].some((separator) => urn.endsWith(`${separator}${each.type}::${each.name}`)),
      );
    const protection = {
      isProtected: opts.protect ?? parent?.isProtected ?? false,
      isExternal: opts.id !== undefined,
      hasAliases: Boolean(opts.aliases?.length || parent?.hasAliases),
      bypass: mayUpdate ? findBypass(opts, guarded.find(isThis), ignoresProtect) : undefined,
    };
    seen.set(resource, { ...protection, identities });
    const { isProtected, bypass } = protection;
    const machine = isProtected && !bypass ? undefined : kept.find(isThis);
    return machine && throwForPulumi(unprotectedError(machine.hostname, bypass));
  });
  return (resource) => seen.get(resource);
}
