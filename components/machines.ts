/** The machines and the endpoint that a program passes to `TalosCluster`. */

import * as pulumi from "@pulumi/pulumi";
import { fromProgram, listAwaitedNodes } from "../lib/config/from-program.ts";
import { type Cluster, clusterSchema } from "../lib/config/schema.ts";
import type { Settings } from "../lib/config/settings.ts";
import { UserError } from "../lib/util/errors.ts";
import { awaitOutput } from "./program/await-output.ts";
import { type ProtectionReader, unprotectedError } from "./program/protection.ts";

/** The machine on which a node runs. */
export interface Machine {
  /**
   * The resource that is the machine. Create it after `loadStack()`, with `protect: true`. If
   * another stack owns the machine, pass the StackReference, and protect the machine there.
   */
  readonly resource: pulumi.CustomResource;
  /**
   * The machine's IP address. Required if the node's entry has `address: from-program`. It must not
   * be secret.
   */
  readonly address?: pulumi.Input<string>;
}

/** The part of `TalosClusterArgs` that comes from the program's own resources. */
export interface ProgramArgs {
  readonly machines?: Readonly<Record<string, Machine>>;
  readonly endpoint?: pulumi.Input<string>;
}

/**
 * Checks that the arguments match the stack file. It does not wait for their values, so it can end
 * the program before Pulumi has created a machine.
 *
 * @throws {UserError} Lists what is missing or superfluous.
 * @internal
 */
export function assertArgsFit(settings: Settings, { nodes }: Cluster, args: ProgramArgs): void {
  const machines = new Map(Object.entries(args.machines ?? {}));
  const problems = [
    ...listAwaitedNodes(settings)
      .filter((hostname) => machines.get(hostname)?.address === undefined)
      .map((hostname) => `${hostname} has address: ${fromProgram}, but machines has none for it`),
    ...machines
      .keys()
      .filter((hostname) => !nodes.some((node) => node.hostname === hostname))
      .map((hostname) => `machines has ${hostname}, but phoebe:nodes has no such hostname`),
    ...machines
      .entries()
      .filter(([, machine]) => !pulumi.CustomResource.isInstance(machine?.resource))
      .map(([hostname]) => `the resource of ${hostname} must be a provider's, and no component`),
    ...(settings.endpoint === fromProgram && args.endpoint === undefined
      ? [`phoebe:endpoint is ${fromProgram}, but the argument endpoint is missing`]
      : []),
  ];
  if (problems.length === 0) return;
  throw new UserError(
    ["The arguments of TalosCluster do not match the stack file:", ...problems].join("\n- "),
  );
}

/**
 * Checks that Pulumi cannot delete or replace any of the machines.
 *
 * @throws {UserError} If a machine is not protected, or that cannot be known.
 * @internal
 */
export function assertProtected({ machines = {} }: ProgramArgs, read: ProtectionReader): void {
  const owners = new Map<pulumi.Resource, string>();
  for (const [hostname, { resource }] of Object.entries(machines)) {
    const protection = read(resource);
    if (!protection)
      throw new UserError(
        `phoebe cannot see whether the machine of ${hostname} is protected. Create that ` +
          "resource, and any parent of it, after await loadStack().",
      );
    if (protection.bypass) throw unprotectedError(hostname, protection.bypass);
    if (protection.isExternal) continue;
    if (!protection.isProtected) throw unprotectedError(hostname);
    if (owners.has(resource))
      throw new UserError(
        `machines has the same resource for ${owners.get(resource)} and ${hostname}. Pass each ` +
          "node's own machine, so that phoebe can keep it from being deleted.",
      );
    owners.set(resource, hostname);
  }
}

/** A machine whose outputs have resolved. */
export interface ResolvedMachine {
  readonly hostname: string;
  readonly resource: pulumi.CustomResource;
  readonly urn: string;
  /** The provider's ID. Undefined if the machine does not exist yet. */
  readonly id: string | undefined;
  /** Undefined if the program passes none, or if Pulumi does not know it yet. */
  readonly address: string | undefined;
}

/**
 * Waits for the machines and the endpoint.
 *
 * @throws {UserError} If a value is secret or invalid.
 */
export async function resolveArgs(
  args: ProgramArgs,
): Promise<{ machines: ResolvedMachine[]; endpoint: string | undefined }> {
  const { endpoint, nodes } = clusterSchema.shape;
  const resolve = async ([hostname, { resource, address }]: [string, Machine]) => ({
    hostname,
    resource,
    urn: await awaitOutput(resource.urn),
    id: (await peek(resource.id)).known[0],
    address: await settle(`The address of ${hostname}`, address, nodes.element.shape.address),
  });
  return {
    machines: await Promise.all(Object.entries(args.machines ?? {}).map(resolve)),
    endpoint: await settle("The endpoint", args.endpoint, endpoint),
  };
}

/** Waits for an input. `known` has its value, or is empty if that is unknown. */
async function peek<T>(input: pulumi.Input<T>) {
  const known: pulumi.Unwrap<T>[] = [];
  // `apply` skips its callback for an unknown value. `isSecret` resolves afterwards in either case.
  const isSecret = await pulumi.isSecret(pulumi.output(input).apply((value) => known.push(value)));
  return { known, isSecret };
}

/** Returns an input's validated value. Undefined if there is no input, or its value is unknown. */
async function settle(
  name: string,
  input: pulumi.Input<string> | undefined,
  schema: typeof clusterSchema.shape.endpoint,
): Promise<string | undefined> {
  if (input === undefined) return undefined;
  const { known, isSecret } = await peek(input);
  if (isSecret)
    throw new UserError(
      `${name} is a secret Output, but plans and Pulumi's state would show it. If they may, ` +
        "pass it through pulumi.unsecret(). Otherwise, set it in the stack file as a secure " +
        "value, and do not pass it.",
    );
  if (known.length === 0) return undefined;
  const { data, error } = schema.safeParse(known[0]);
  if (!error) return data;
  throw new UserError(
    `${name} that the program passes is ${JSON.stringify(known[0])}: ${error.issues[0]?.message}.`,
  );
}
