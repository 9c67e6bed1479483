/**
 * The settings for which a stack file says `from-program`: nodes' addresses, and the endpoint. The
 * Pulumi program passes their values to `TalosCluster`, which records them in Pulumi's state for the
 * `phoebe` command.
 */

import { z } from "zod";
import { placeholderAddress } from "../util/address.ts";
import { abbreviate } from "../util/strings.ts";
import { isMapping } from "../util/values.ts";
import { type PulumiState, type RecordKind, recordIn } from "./pulumi-state.ts";

export const fromProgram = "from-program";

/** The same as `Settings`, whose module depends on this one. */
type Values = Record<string, unknown>;

/** The values of the `from-program` settings. One that is not known yet is absent. */
export interface ProgramValues {
  /** By hostname. */
  readonly addresses: ReadonlyMap<string, string>;
  readonly endpoint?: string;
}

const isAwaited = (entry: unknown): entry is Values =>
  isMapping(entry) && entry.address === fromProgram;

/** Lists the hostnames of the nodes whose address comes from the program. */
export const listAwaitedNodes = ({ nodes }: Values): string[] =>
  Array.isArray(nodes) ? nodes.filter(isAwaited).map(({ hostname }) => String(hostname)) : [];

/** Names the `from-program` settings that have no value, for messages. Without values, names all. */
export function listMissingValues(settings: Values, values?: ProgramValues): string[] {
  const hostnames = listAwaitedNodes(settings).filter((each) => !values?.addresses.has(each));
  const noun = hostnames.length > 1 ? "addresses" : "address";
  return [
    ...(hostnames.length > 0 ? [`the ${noun} of ${abbreviate(hostnames)}`] : []),
    ...(settings.endpoint === fromProgram && !values?.endpoint ? ["the endpoint"] : []),
  ];
}

/** Whether any setting comes from the program. */
export const usesProgram = (settings: Values): boolean => listMissingValues(settings).length > 0;

/** Replaces each `from-program` with its value, or else with a placeholder that leads nowhere. */
export function withProgramValues(settings: Values, values?: ProgramValues): Values {
  const filled = { ...settings };
  if (settings.endpoint === fromProgram)
    filled.endpoint = values?.endpoint ?? `https://${fromProgram}.invalid:6443`;
  if (Array.isArray(settings.nodes))
    filled.nodes = settings.nodes.map((entry, index) => {
      if (!isAwaited(entry)) return entry;
      const address = values?.addresses.get(String(entry.hostname));
      return { ...entry, address: address ?? placeholderAddress(index) };
    });
  return filled;
}

const machineSchema = z.object({
  hostname: z.string(),
  /** The resource whose deletion would destroy the node. */
  urn: z.string(),
  /** Absent if the stack file has the address, which may be encrypted there. */
  address: z.string().optional(),
});
/** A node's machine, as the program has last passed it. */
export type RecordedMachine = z.infer<typeof machineSchema>;

const machinesSchema = z.object({
  machines: z.array(machineSchema),
  endpoint: z.string().optional(),
});
/** What the program has last passed to `TalosCluster`. */
export type MachinesRecord = z.infer<typeof machinesSchema>;

export const machinesFormat = { version: 1, schema: machinesSchema };
export const machinesRecord: RecordKind<MachinesRecord> = {
  type: "phoebe:index:Machines",
  format: machinesFormat,
};

/** Returns the values in a record. */
export const valuesIn = ({ machines, endpoint }: MachinesRecord): ProgramValues => ({
  addresses: new Map(
    machines.flatMap(({ hostname, address }) => (address ? [[hostname, address]] : [])),
  ),
  endpoint,
});

/** A recorded machine whose resource is still in Pulumi's state. */
export interface KnownMachine extends RecordedMachine {
  /** `external` is a resource that the stack only reads, and so cannot delete. */
  readonly custody: "protected" | "unprotected" | "external";
  /** The provider's ID, which a resource keeps when it is renamed. */
  readonly id?: string;
}

/**
 * Lists the recorded machines that still exist, as far as Pulumi knows.
 *
 * @throws {UserError} If the record is damaged, or its format is newer.
 */
export function listKnownMachines(state: PulumiState): KnownMachine[] {
  return (recordIn(state, machinesRecord)?.machines ?? []).flatMap((machine) => {
    const resource = state.resources.find((each) => each.urn === machine.urn && !each.delete);
    if (!resource) return [];
    const custody = resource.protect ? "protected" : "unprotected";
    return { ...machine, id: resource.id, custody: resource.external ? "external" : custody };
  });
}
