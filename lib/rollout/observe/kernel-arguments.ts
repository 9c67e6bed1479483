/**
 * Compares a node's kernel command line with the schematic that the node runs. The schematic's ID
 * only shows which image has booted. The bootloader decides whether the image's arguments are used.
 */

import type { SystemState } from "../../clients/talos/api.ts";
import { showArgument } from "../../config/machines/schematic-contents.ts";
import {
  grubEdit,
  grubGuide,
  grubIgnoresSchematic,
  missingFrom,
  removedBy,
  schematicArgumentsOf,
} from "../../machine-config/kernel-arguments.ts";
import { commandLine } from "../../util/command-line.ts";
import { RetryableError } from "../../util/errors.ts";
import { sha256 } from "../../util/strings.ts";
import { type Condition, condition, nodeSubject } from "../model/conditions.ts";
import type { ReadContext } from "../model/context.ts";
import type { NodeRef } from "../model/declared.ts";
import { attempt } from "../model/wait.ts";

/** A worker can report any schematic, and must fill neither its record nor the screen. */
const maxMissing = 50;

async function readMissingArguments({ talos }: ReadContext, node: NodeRef, schematic: string) {
  const wanted = schematicArgumentsOf(schematic);
  if (wanted.length === 0) return [];
  const { commandLine: booted } = await talos.kernelBoot(node.address);
  return missingFrom(booted, wanted).slice(0, maxMissing);
}

/**
 * Returns a False `KernelArgumentSet` for each missing argument. Verification tolerates the faults
 * that a node had before its change, so only a lost or a newly declared argument fails the node.
 *
 * @throws {ClientError} If a request fails.
 */
export async function readKernelArgumentConditions(
  context: ReadContext,
  node: NodeRef,
): Promise<Condition[]> {
  const schematic = await context.talos.runningSchematic(node.address);
  return (await readMissingArguments(context, node, schematic)).map((argument) => {
    // The part is stored in the cluster, and the argument may be secret.
    const part = `argument/${sha256(argument).slice(0, 6)}`;
    const removed = removedBy(argument);
    return condition(nodeSubject(node, part), "KernelArgumentSet", {
      reason: "Missing",
      message: removed
        ? `it has booted with the kernel argument ${showArgument(removed)}, which its schematic removes`
        : `it has booted without its schematic's kernel argument ${showArgument(argument)}`,
      isPermanent: true,
    });
  });
}

/** Says which arguments a node lacks, and how to add them, for `phoebe status`. Empty if none. */
export async function explainMissingArguments(
  context: ReadContext,
  node: NodeRef,
  { active, reportedSchematic = "" }: SystemState,
): Promise<string[]> {
  const missing = await attempt(readMissingArguments(context, node, reportedSchematic));
  if (missing instanceof RetryableError)
    return [`its kernel arguments could not be checked: ${missing.message}`];
  if (missing.length === 0) return [];
  const firstStep = grubIgnoresSchematic(active)
    ? `If it boots with GRUB, ${grubEdit}. Run ${commandLine("up")}, and after that`
    : "Unless it boots from the network,";
  return [
    "it has booted without these kernel arguments of its schematic: " +
      `${missing.map(showArgument).join(" ")}. ${firstStep} upgrade Talos or change the ` +
      `schematic. See ${grubGuide}`,
  ];
}
