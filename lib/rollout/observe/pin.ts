/**
 * Checks that the machine at a node's address is the one that its entry pins. This catches
 * mistakes. It does not stop an impostor, because a machine can report any identifiers.
 */
import type { HardwareIds } from "../../clients/talos/api.ts";
import { findPinMismatches } from "../../config/pin.ts";
import type { ReadContext } from "../model/context.ts";
import type { NodeImage, NodeRef } from "../model/declared.ts";
import { RolloutError } from "../model/wait.ts";

/** A node, with its pin if it has one. */
export type PinnedNode = NodeRef & Pick<NodeImage, "pin">;

/** A machine that answers for a node. `address` is set if it is not at the node's address. */
interface FoundMachine {
  readonly state: "maintenance" | "configured";
  readonly address?: string;
  readonly hardware?: HardwareIds;
}

/**
 * Reads the identifiers of a pinned node's machine. Without a pin, it reads and returns nothing.
 *
 * @throws {RetryableError} If the machine does not answer.
 */
export async function readPinnedHardware(
  { talos }: ReadContext,
  node: PinnedNode,
  { state, address = node.address }: FoundMachine,
): Promise<HardwareIds | undefined> {
  return node.pin && talos.hardwareIds(address, state);
}

const nouns = { mac: "MAC address", serial: "serial number", uuid: "UUID" };

/** Returns the refusal for a machine that was read, and differs from the node's pin. */
export function findPinRefusal(
  node: PinnedNode,
  { address = node.address, hardware }: FoundMachine,
): string | undefined {
  const mismatches = node.pin && hardware ? findPinMismatches(node.pin, hardware) : [];
  if (mismatches.length === 0) return undefined;
  const differences = mismatches.map(({ key, pinned, found }) => {
    const actual =
      found.length > 0 ? `the ${nouns[key]} ${found.join(" or ")}` : `no ${nouns[key]}`;
    return `pin.${key} is ${pinned}, but it reports ${actual}`;
  });
  return (
    `the machine at ${address} is not the pinned one: ${differences.join("; ")}. Check the ` +
    "address. If the hardware was replaced, update pin in the node's entry"
  );
}

/**
 * Reads a machine's identifiers now, and compares them with the node's pin, if it has one.
 *
 * @throws {RolloutError} If they differ.
 * @throws {RetryableError} If the machine does not answer.
 */
export async function assertPinnedMachine(
  context: ReadContext,
  node: PinnedNode,
  machine: FoundMachine,
): Promise<void> {
  const hardware = await readPinnedHardware(context, node, machine);
  const refusal = findPinRefusal(node, { ...machine, hardware });
  if (refusal) throw new RolloutError(`${node.hostname} was not changed: ${refusal}.`);
}
