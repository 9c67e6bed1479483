import type { ReadContext } from "../model/context.ts";
import { labeled } from "../model/finding.ts";
import { type FoundMachine, type PinnedNode, readPinnedHardware } from "../observe/pin.ts";
import { StopError } from "../stop/error.ts";
import { checkPin } from "../validation/pin.ts";

/**
 * Reads a machine's identifiers (MAC address, serial number or UUID), and compares them with the
 * `pin` in the node's entry, if there is one.
 *
 * @throws {StopError} If they differ.
 * @throws {RetryableError} If the machine does not answer.
 */
export async function assertPinnedMachine(
  context: ReadContext,
  node: PinnedNode,
  machine: FoundMachine,
): Promise<void> {
  const hardware = await readPinnedHardware(context, node, machine);
  const facts = checkPin(node, { ...machine, hardware }).map((each) => labeled(each, each.message));
  if (facts.length > 0) throw new StopError({ code: "wrong-machine", nodes: [node], facts });
}
