/** Checks that the machine at a node's address is that node, and may be installed. */
import { currentSecretsAdvice, roleChangeRefusal } from "../../machine-config/immutable.ts";
import { roleIn } from "../../machine-config/parse.ts";
import type { NodeSpec } from "../model/declared.ts";
import type { ConfiguredNode } from "../observe/observe.ts";
import { describeStaleDhcpLease } from "./addresses.ts";

/** The refusal for a machine whose certificate is from another CA. */
export const otherClusterMessage =
  "its certificate is from another CA, so the machine belongs to another cluster, or the CA was " +
  `rotated. Check the address and phoebe:secrets. After a rotation, ${currentSecretsAdvice}. ` +
  "To reuse another cluster's machine, reset it there";

/** Explains how to consent to reinstalling the machine at an address. */
export const reinstallAdvice = (address: string) =>
  `To reinstall it, check installDisk (talosctl -n ${address} get disks --insecure) and raise ` +
  "its generation in the stack file";

/** The error message for an address at which another node of this cluster was found. */
export const describeWrongMachine = (address: string, hostname: string) =>
  `the machine at ${address} is the node ${hostname}, and a node keeps its name. Correct the ` +
  `hostname or the address, or wipe it first: phoebe remove-node ${hostname} --reset`;

/** Refuses a config for another role than the one with which the node runs. */
export function findRoleChange(node: NodeSpec, { active }: ConfiguredNode): string[] {
  const role = roleIn(active);
  return role === node.role ? [] : [`it runs with the role ${role}, and ${roleChangeRefusal}`];
}

/**
 * Reports a machine in maintenance mode that was installed before, unless its generation was
 * raised.
 *
 * @param address - Where the machine answers now.
 * @param installedGeneration - Zero if nothing records an installation.
 */
export function findUnapprovedReinstall(
  node: NodeSpec,
  address: string,
  installedGeneration: number,
): string[] {
  if (node.generation > installedGeneration) return [];
  const state =
    installedGeneration > 0 && address !== node.address
      ? `but ${describeStaleDhcpLease(node)}`
      : "and is now in maintenance mode";
  return [
    `it was installed before, ${state}. ${reinstallAdvice(address)} to ${installedGeneration + 1}`,
  ];
}
