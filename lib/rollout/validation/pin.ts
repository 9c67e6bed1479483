/**
 * Checks that the machine at a node's address has the MAC address, serial number or UUID that the
 * node's `pin` names in the stack file. This catches mistakes. It does not stop an impostor,
 * because a machine can report any identifiers.
 */

import { findPinMismatches } from "../../config/pin.ts";
import { type Finding, refusal } from "../model/finding.ts";
import type { FoundMachine, PinnedNode } from "../observe/pin.ts";
import { edit } from "../stop/remedy.ts";

const nouns = { mac: "MAC address", serial: "serial number", uuid: "UUID" };

/** Refuses a machine whose identifiers were read, and differ from the pin. */
export function checkPin(
  node: PinnedNode,
  { address = node.address, hardware }: FoundMachine,
): Finding[] {
  const mismatches = node.pin && hardware ? findPinMismatches(node.pin, hardware) : [];
  if (mismatches.length === 0) return [];
  const differences = mismatches.map(({ key, pinned, found }) => {
    const actual =
      found.length > 0 ? `the ${nouns[key]} ${found.join(" or ")}` : `no ${nouns[key]}`;
    return `pin.${key} is ${pinned}, but it reports ${actual}`;
  });
  return [
    refusal(
      "pin",
      `the machine at ${address} is not the pinned one: ${differences.join("; ")}`,
      edit(
        "Check the address. If the hardware was replaced, update the node's pin in the stack file.",
      ),
    ),
  ];
}
