/** What `restore`, `reset` and `remove-node` have in common: identifying machines, and consent. */

import pMap from "p-map";
import type { Partition } from "../clients/talos/api.ts";
import { findUnsignedData } from "../rollout/gates/blank-disks.ts";
import { assertPinnedMachine } from "../rollout/gates/pin.ts";
import { retryUnlessMet, unansweredBy } from "../rollout/model/conditions.ts";
import type { Context } from "../rollout/model/context.ts";
import { overridesIn, rememberDisruption } from "../rollout/model/context.ts";
import { type NodeRef, type NodeSpec, nameOf } from "../rollout/model/declared.ts";
import { note, warn } from "../rollout/model/events.ts";
import { applyOverrides, prevents, refusedStopOf } from "../rollout/model/finding.ts";
import { repairScopeOf, skippedGates, skipRemedies } from "../rollout/model/skips.ts";
import { attempt, waitFor } from "../rollout/model/wait.ts";
import {
  findDataLosses,
  measureLosses,
  type PartitionWipe,
  type WipeCommand,
} from "../rollout/observe/data/inventory.ts";
import { consentNameOf, type DataLoss, detailsOf } from "../rollout/observe/data/loss.ts";
import { isUp } from "../rollout/observe/etcd.ts";
import { findMachine } from "../rollout/observe/observe.ts";
import type { PinnedNode } from "../rollout/observe/pin.ts";
import { awaitsCreation, readBoot } from "../rollout/observe/volumes.ts";
import { StopError } from "../rollout/stop/error.ts";
import { refuseAmbiguity } from "../rollout/validation/addresses.ts";
import { otherClusterStop, otherNodeStop } from "../rollout/validation/identity.ts";
import { refuseUnknownTalos } from "../rollout/validation/unknown-talos.ts";
import { RetryableError } from "../util/errors.ts";
import { downloadEtcdData } from "./backup.ts";

/** What the user is asked to agree to. */
export interface WipePlan {
  readonly nodes: readonly (NodeRef & {
    readonly partitions: readonly Partition[];
    /** The disk that an installation erases. */
    readonly installDisk?: string;
  })[];
  /** The data that has no other copy. */
  readonly losses: readonly DataLoss[];
  /** Warnings to show before asking, as complete sentences. */
  readonly warnings: readonly string[];
  /** Warnings about a machine's identity. They need interactive confirmation: --yes is refused. */
  readonly identityWarnings?: readonly string[];
}

/** Rejects unless the user agrees. It can block indefinitely, so repeat all checks afterwards. */
export type AskConsent = (plan: WipePlan) => Promise<void>;

/** Lists, with sizes, the data that a command would destroy. */
export async function listLosses(context: Context, command: WipeCommand): Promise<DataLoss[]> {
  const losses = await findDataLosses(context, command);
  for (const wipe of command.wipes) losses.push(...(await findUnsignedDataAtBoot(context, wipe)));
  return measureLosses(context, command, losses);
}

/** Reads the disks on which a node creates a missing volume, if it boots its config after a wipe. */
async function findUnsignedDataAtBoot(context: Context, { node, machine, erased }: PartitionWipe) {
  if (erased.length === 0 || erased.some(({ label }) => label === "STATE")) return [];
  const read = () => readBoot(context, node.address, machine.config);
  const { placements } = await waitFor(context, `the disks of ${nameOf(node)}`, read, {
    code: "data-unknown",
  });
  return findUnsignedData(context, node, machine.config, placements.filter(awaitsCreation));
}

/**
 * Stops a command that would destroy data which the user has not named.
 *
 * @param eraseData - The values of `--erase-data`. Values that match no data are ignored, so that
 *   an interrupted command can be repeated.
 * @throws {StopError} Lists the data, and the options that consent to losing it.
 */
export function assertLossesNamed(losses: readonly DataLoss[], eraseData: readonly string[]): void {
  const unnamed = losses.filter((loss) => !eraseData.includes(consentNameOf(loss)));
  if (unnamed.length === 0) return;
  throw new StopError({
    code: "only-copy",
    facts: unnamed.map((loss) => `${consentNameOf(loss)}${detailsOf(loss)}`),
    remedies: [{ action: "erase-data", names: unnamed.map(consentNameOf), in: "command" }],
  });
}

/** Returns the values of `--erase-data` that concern a node, without its hostname. */
export const namesOn = ({ hostname }: NodeRef, eraseData: readonly string[]) =>
  eraseData
    .filter((name) => name.startsWith(`${hostname}:`))
    .map((name) => name.slice(hostname.length + 1));

/** A machine whose CA and hostname prove that it is the expected node. It is not shutting down. */
export interface IdentifiedMachine {
  readonly bootId: string;
  readonly talosVersion: string;
  /** The active config, with secrets. */
  readonly config: string;
  readonly partitions: readonly Partition[];
}

/**
 * Confirms a machine's identity, and reads its config and partitions. Returns undefined for a
 * machine in maintenance mode.
 *
 * @throws {StopError} If the machine at the address is another node, another cluster's, or not
 *   the pinned one, or if phoebe does not know its Talos.
 * @throws {RetryableError} If that cannot be determined.
 */
export async function readIdentifiedMachine(
  context: Context,
  node: PinnedNode & { readonly talosVersion?: string },
): Promise<IdentifiedMachine | undefined> {
  const { talos } = context;
  const observedNode = await findMachine(context, node);
  if (observedNode.state === "unreachable") throw new RetryableError(observedNode.reason);
  if (observedNode.state === "foreign") throw new StopError(otherClusterStop(node));
  // Check the pin in maintenance mode too: an empty machine at the node's address may be another
  // machine, and so does not prove that the node's data is gone.
  await assertPinnedMachine(context, node, observedNode);
  if (observedNode.state === "maintenance") return undefined;

  const bootId = await talos.bootId(node.address);
  const [hostname, status, partitions] = await Promise.all([
    talos.hostname(node.address),
    talos.machineStatus(node.address),
    talos.partitions(node.address),
  ]);
  if (!isUp(status.stage)) throw new RetryableError(`it is ${status.stage}`);
  const { talosVersion, active: config } = observedNode;
  if (hostname !== node.hostname) throw new StopError(otherNodeStop(node, hostname));
  assertKnownTalos(context, node, [talosVersion, node.talosVersion ?? talosVersion]);
  return { bootId, talosVersion, config, partitions };
}

function assertKnownTalos(context: Context, node: NodeRef, versions: readonly string[]): void {
  const allowed = overridesIn(context);
  const refusals = applyOverrides(refuseUnknownTalos(versions), allowed).filter(prevents);
  if (refusals.length > 0) throw new StopError(refusedStopOf(node, refusals));
}

/**
 * Checks the Talos of each control plane node that answers. A node's removal relies on what they
 * report about etcd.
 *
 * @throws {StopError} If phoebe does not know one of their versions.
 */
export async function assertControlPlaneKnown(context: Context): Promise<void> {
  const check = async (node: NodeRef) => {
    const machine = await findMachine(context, node);
    if (machine.state === "configured") assertKnownTalos(context, node, [machine.talosVersion]);
  };
  await pMap(context.cluster.controlPlane, check, { concurrency: 8 });
}

/**
 * Returns the address at which a node's machine answers while it is in maintenance mode.
 *
 * @throws {StopError} If there is a machine in maintenance mode at each of its two addresses.
 */
export async function maintenanceAddressOf(context: Context, node: NodeRef): Promise<string> {
  const observedNode = await findMachine(context, node);
  if (observedNode.state !== "maintenance") return node.address;
  if (observedNode.isAmbiguous) throw new StopError(refusedStopOf(node, [refuseAmbiguity(node)]));
  return observedNode.address ?? node.address;
}

/**
 * Returns a warning if a node appears to be in maintenance mode, but only at `maintenanceAddress`.
 * DHCP may have given that address to another machine, and only the user can tell.
 */
export function warnIfOnlyAtMaintenanceAddress(node: NodeRef, address: string): string[] {
  if (address === node.address) return [];
  return [
    `${nameOf(node)} does not answer. Continue only if it is the machine in maintenance mode ` +
      `at ${address}, and not switched off with its data.`,
  ];
}

/** Reads from all nodes until all answer in one round. A timeout names the unreachable nodes. */
export function readFromAllNodes<Node extends NodeRef, T>(
  context: Context,
  nodes: readonly Node[],
  read: (node: Node) => Promise<T>,
): Promise<T[]> {
  const readOnce = async () => {
    const answers = await pMap(nodes, (node) => attempt(read(node)), { concurrency: 8 });
    retryUnlessMet(
      nodes.flatMap((node, index) => {
        const answer = answers[index];
        return answer instanceof RetryableError ? unansweredBy(node, answer.message) : [];
      }),
    );
    return answers as T[];
  };
  // A node that does not answer may still have the cluster's data.
  return waitFor(context, "all of the nodes to answer", readOnce, {
    code: "etcd-data-unknown",
    remedies: () => [{ action: "fix" }],
  });
}

/**
 * Stops a command that would change a node that is declared with `paused: true`.
 *
 * @throws {StopError} If any of these nodes is paused.
 */
export function assertNonePaused(nodes: readonly NodeSpec[]): void {
  const paused = nodes.filter((node) => node.paused);
  if (paused.length === 0) return;
  throw new StopError({ code: "paused", nodes: paused });
}

/**
 * The labels of Talos's system volumes. Since Talos 1.14, ETCD, CRI, KUBELET and LOG can be
 * separate partitions.
 */
const systemLabels = ["STATE", "EPHEMERAL", "ETCD", "CRI", "KUBELET", "LOG"];

/** What a reset to maintenance mode erases. Talos itself and user volumes stay. */
export const systemPartitionsOf = ({ partitions }: Pick<IdentifiedMachine, "partitions">) =>
  partitions.filter(({ label }) => systemLabels.includes(label));

/**
 * Sends a reset until it has been accepted. The node does not leave etcd.
 *
 * @param wipe - The partitions to erase. If the node keeps its config, also pass its current
 *   `bootId`: a new boot ID is then the only sign that the reset has already happened.
 * @param recheckSafety - Runs immediately before each request.
 */
export function sendWipe(
  context: Context,
  node: PinnedNode,
  wipe: { readonly partitions: readonly Partition[]; readonly bootId?: string },
  recheckSafety?: () => Promise<unknown>,
): Promise<void> {
  const { partitions, bootId } = wipe;
  return waitFor(context, `${nameOf(node)} to accept the reset`, async () => {
    const machine = await readIdentifiedMachine(context, node);
    if (!machine || (bootId && machine.bootId !== bootId)) return;
    await recheckSafety?.();
    context.log(`wiping ${partitions.map(({ label }) => label).join(", ")} on ${node.hostname}`);
    context.report({ type: "phase", hostname: node.hostname, phase: "resetting" });
    rememberDisruption(context);
    await context.talos.reset(node.address, { partitions, graceful: false });
  });
}

/** Whether `saveEtcdData` makes a copy for a node. */
export const savesEtcdData = ({ overrides }: Context, node: NodeRef) =>
  !skippedGates(overrides.allow, repairScopeOf(node)).includes("snapshot");

/**
 * Saves one member's etcd data, even if etcd does not run. Call it for each member: without quorum,
 * their data may differ.
 *
 * @returns The file's path, or undefined if `PHOEBE_ALLOW` skips the snapshot for this node.
 */
export async function saveEtcdData(context: Context, node: NodeRef, label: string) {
  const { snapshots, overrides } = context;
  const scope = repairScopeOf(node);
  if (!savesEtcdData(context, node)) {
    warn(context, {
      about: node.hostname,
      text: "skipping the snapshot check, as PHOEBE_ALLOW says",
    });
    return undefined;
  }
  const path = await waitFor(
    context,
    `a copy of the etcd data on ${nameOf(node)}`,
    () =>
      snapshots.save(`${label}-${node.hostname}`, (file) => downloadEtcdData(context, node, file)),
    {
      code: "snapshot-failed",
      nodes: [node],
      remedies: () => skipRemedies(overrides.allow, scope, ["snapshot"]),
    },
  );
  note(context, `saved the etcd data of ${node.hostname} as ${path}`);
  return path;
}
