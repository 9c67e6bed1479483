/** Decides when Pulumi may delete a machine that the program has passed to `TalosCluster`. */

import type { KnownMachine } from "../config/from-program.ts";
import type { ReadContext } from "../rollout/model/context.ts";
import { findNode } from "../rollout/model/node-names.ts";
import { internalAddressesOf } from "../rollout/observe/kubernetes.ts";
import { identify, observeApi } from "../rollout/observe/observe.ts";
import { commandLine, shellWord } from "../util/command-line.ts";
import { docLink } from "../util/paths.ts";

/** A machine that Pulumi could delete in this run, or after one more command that it advises. */
export interface ExposedMachine extends KnownMachine {
  /**
   * - `undeclared`: the node's entry was deleted.
   * - `unprotected`: the resource has lost its protection in Pulumi's state.
   * - `superseded`: the program passes another resource for the node.
   */
  readonly because: "undeclared" | "unprotected" | "superseded";
}

/** An exposed machine whose node is in the cluster, or may be. */
export interface NeededMachine extends ExposedMachine {
  readonly membership: "member" | "unknown";
}

/** Selects the machines that are undeclared or unprotected. */
export function listExposed(
  machines: readonly KnownMachine[],
  declared: readonly string[],
): ExposedMachine[] {
  return machines.flatMap((machine): ExposedMachine[] => {
    if (machine.custody === "external") return [];
    if (!declared.includes(machine.hostname)) return [{ ...machine, because: "undeclared" }];
    return machine.custody === "unprotected" ? [{ ...machine, because: "unprotected" }] : [];
  });
}

/**
 * Selects the machines whose nodes have not been seen to be out of the cluster. A node is out if
 * Kubernetes does not list it, and its machine does not run with the cluster's keys. Without
 * Kubernetes, only a machine in maintenance mode counts as out.
 */
export async function findNeeded(
  context: ReadContext,
  machines: readonly ExposedMachine[],
): Promise<NeededMachine[]> {
  const { talos, cluster } = context;
  const handshakes = new Map(
    cluster.controlPlane.map(({ address }) => [address, talos.probe(address)]),
  );
  const api = await observeApi(context, handshakes, []);

  const judge = async (machine: ExposedMachine): Promise<NeededMachine[]> => {
    const { address } = machine;
    const handshake = address === undefined ? "unreachable" : await talos.probe(address);
    if (handshake === "trusted") return [{ ...machine, membership: "member" }];
    if (api.state === "ready") {
      const isListed =
        findNode(api.nodes, machine) ??
        api.nodes.find((node) => internalAddressesOf(node).some((each) => each === address));
      return isListed ? [{ ...machine, membership: "member" }] : [];
    }
    const found =
      address === undefined ? undefined : await identify(context, { address }, handshake);
    return found?.state === "maintenance" ? [] : [{ ...machine, membership: "unknown" }];
  };
  return (await Promise.all(machines.map(judge))).flat();
}

const guide = () => docLink("guides/extend-the-program.md#remove-or-replace-a-machine");

const stateCommand = (verb: "protect" | "unprotect", stack: string, urn: string) =>
  `pulumi state ${verb} --stack ${shellWord(stack)} ${shellWord(urn)}`;

/** Says why a machine has to stay, and what to do. */
export function describeNeeded(machine: NeededMachine, stack: string): string {
  const { hostname, urn, because, membership } = machine;
  const isMember =
    membership === "member"
      ? `${hostname} is still in the cluster`
      : `${hostname} may still be in the cluster, whose Kubernetes API does not answer`;
  const remove = `${commandLine("remove-node")} ${hostname} --reset`;
  const lines = {
    undeclared: [
      `${isMember}, so its machine has to stay. Restore its entry, or remove the node:`,
      `  ${remove}`,
    ],
    unprotected: [
      `${isMember}, but its machine is not protected in Pulumi's state. Protect it again:`,
      `  ${stateCommand("protect", stack, urn)}`,
    ],
    superseded: [
      `${isMember}, but the program no longer passes its machine, ${urn}.`,
      "If you have renamed that resource, give it an alias. Otherwise, undo the edit.",
    ],
  }[because];
  if (membership === "unknown")
    lines.push(
      "If the machine is lost, or has never joined a cluster, delete it with your provider's own",
      `tools, and run: pulumi refresh --stack ${shellWord(stack)} --target ${shellWord(urn)}`,
    );
  return [...lines, `To remove or replace a machine, see ${guide()}.`].join("\n");
}

/** Says how to delete the machine of a node that has left the cluster. */
export function describeRelease({ hostname, urn, custody }: KnownMachine, stack: string): string {
  return [
    `Pulumi still has the machine of ${hostname}. To delete it, run:`,
    ...(custody === "protected" ? [`  ${stateCommand("unprotect", stack, urn)}`] : []),
    `  ${commandLine("up")}`,
  ].join("\n");
}
