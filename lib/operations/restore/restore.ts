/**
 * Restores etcd from a snapshot after it has permanently lost quorum.
 *
 * @see https://www.talos.dev/latest/advanced/disaster-recovery/
 */

import type { Partition } from "../../clients/talos/api.ts";
import { startEtcd } from "../../rollout/actions/bootstrap.ts";
import {
  assertEmptyAndInstallable,
  assertInstalled,
  installNode,
} from "../../rollout/actions/install.ts";
import { persistActiveConfig } from "../../rollout/actions/send-config.ts";
import { waitForReboot } from "../../rollout/actions/verify.ts";
import type { Context } from "../../rollout/model/context.ts";
import {
  isControlPlane,
  type NodeSpec,
  nameOf,
  sortByHostname,
} from "../../rollout/model/declared.ts";
import { RolloutError, waitFor } from "../../rollout/model/wait.ts";
import { findDataLosses, type WipeCommand } from "../../rollout/observe/data/inventory.ts";
import {
  type AskConsent,
  assertLossesNamed,
  assertNonePaused,
  listLosses,
  maintenanceAddressOf,
  readFromAllNodes,
  saveEtcdData,
  savesEtcdData,
  sendWipe,
  type WipePlan,
  warnIfOnlyAtMaintenanceAddress,
} from "../wipe.ts";
import {
  assertNoUndeclaredMembers,
  confirmQuorumLost,
  EtcdHasQuorumError,
  type Member,
  readMembersWithoutQuorum,
} from "./lost-quorum.ts";
import { readBootIds, resynchronizeNodes } from "./resynchronize.ts";
import type { VerifiedSnapshot } from "./snapshot-file.ts";

/**
 * Lets an interrupted restore resume. Written just before the snapshot is sent. It never permits
 * wiping a member that has quorum.
 */
export interface RestoreRecord {
  readonly snapshotHash: string;
  /** The boot IDs from before the snapshot was sent, by hostname, for the nodes that answered. */
  readonly bootIds: Readonly<Record<string, string>>;
}

/** The arguments of `restoreCluster`. */
export interface RestoreRequest {
  /** All declared nodes. */
  readonly nodes: readonly NodeSpec[];
  readonly snapshot: VerifiedSnapshot;
  /** The data that the user agrees to lose, as `--erase-data` names it. */
  readonly eraseData: readonly string[];
  readonly askConsent: AskConsent;
  /**
   * Stores the `RestoreRecord` between runs. Without that record, a half-finished restore looks
   * like a healthy cluster.
   */
  readonly recordStore: {
    read(): RestoreRecord | undefined;
    write(record: RestoreRecord | undefined): void;
  };
}

interface Restore extends RestoreRequest {
  /** Sorted by hostname. The first receives the snapshot. */
  readonly controlPlane: readonly [NodeSpec, ...NodeSpec[]];
}

/**
 * A control plane node, and what has to be erased on it. `machine` is undefined if the node is in
 * maintenance mode. `etcd` is "empty" if etcd has no data and is waiting to join a cluster.
 */
interface PlannedMember extends Member {
  /** Where its machine answered. The user consents to erasing that machine, and no other. */
  readonly address: string;
  readonly partitions: readonly Partition[];
}

/**
 * Wipes the remaining etcd data, bootstraps from the snapshot and reboots the workers. Can be run
 * again after a kill at any point.
 *
 * @throws {RolloutError} Before anything is erased, if etcd has or may have quorum, if the snapshot
 *   is not this cluster's, or if data would be lost without being named.
 */
export async function restoreCluster(context: Context, request: RestoreRequest): Promise<void> {
  const restore = checkRequest(request);
  try {
    const members = await checkAndAskConsent(context, restore);
    await emptyControlPlane(context, restore, members);
    await recoverEtcd(context, restore);
  } catch (error) {
    // Quorum is expected if an interrupted run has already restored this snapshot.
    if (!(error instanceof EtcdHasQuorumError && (await wasRecovered(context, restore))))
      throw error;
    context.log("etcd already runs from this snapshot; resuming the restore");
  }
  await resynchronizeNodes(context, request.nodes, request.recordStore.read()?.bootIds ?? {});
  request.recordStore.write(undefined);
}

/** Returns what `restoreCluster` would erase. It changes nothing, and saves nothing. */
export async function planRestore(context: Context, request: RestoreRequest): Promise<WipePlan> {
  const restore = checkRequest(request);
  return describeWipes(context, restore, await planMembers(context, restore));
}

function checkRequest(request: RestoreRequest): Restore {
  const controlPlane = sortByHostname(request.nodes.filter(isControlPlane));
  const restore = { ...request, controlPlane: controlPlane as [NodeSpec, ...NodeSpec[]] };
  assertNonePaused(controlPlane);
  for (const node of controlPlane) assertKeysMatch(restore, node, node.machineConfig, "declared");
  return restore;
}

async function wasRecovered(context: Context, { recordStore, snapshot, controlPlane }: Restore) {
  const [first] = controlPlane;
  const record = recordStore.read();
  if (record?.snapshotHash !== snapshot.hash) return false;
  const bootId = await waitFor(context, nameOf(first), () => context.talos.bootId(first.address));
  return record.bootIds[first.hostname] === bootId;
}

/** Checks that the snapshot belongs to the config's cluster, by its encryption key or its CA. */
function assertKeysMatch({ snapshot }: Restore, node: NodeSpec, config: string, source: string) {
  const problem = snapshot.findKeyProblem(config);
  if (!problem) return;
  throw new RolloutError(
    `${snapshot.path} does not fit the ${source} config of ${node.hostname}: ${problem}. ` +
      "Nothing was changed.",
  );
}

/** Runs every check, saves the remaining data and asks the user. It changes no node. */
async function checkAndAskConsent(context: Context, restore: Restore): Promise<PlannedMember[]> {
  const members = await planMembers(context, restore);
  for (const { node, etcd } of members) {
    if (etcd === "failing-with-data") await saveEtcdData(context, node, "rescued");
  }
  const plan = await describeWipes(context, restore, members);
  assertLossesNamed(plan.losses, restore.eraseData);
  await restore.askConsent(plan);
  return members;
}

async function planMembers(context: Context, restore: Restore): Promise<PlannedMember[]> {
  const members: PlannedMember[] = [];
  for (const member of await confirmQuorumLost(context, restore.controlPlane)) {
    const { node, machine } = member;
    const address = machine ? node.address : await maintenanceAddressOf(context, node);
    members.push({ ...member, address, partitions: partitionsToWipe(restore, member) });
    if (machine) assertKeysMatch(restore, node, machine.config, "running");
    else await assertEmptyAndInstallable(context, { ...node, address });
  }
  await assertAllDeclared(context, restore, members);
  return members;
}

/** All wipes together, so that no member counts as the copy of another. */
const wipesOf = (context: Context, members: readonly PlannedMember[]): WipeCommand => ({
  wipes: members.flatMap(({ node, machine, partitions }) =>
    machine
      ? [{ node, machine, erased: partitions, etcdHasCopy: savesEtcdData(context, node) }]
      : [],
  ),
});

async function describeWipes(
  context: Context,
  restore: Restore,
  members: readonly PlannedMember[],
): Promise<WipePlan> {
  return {
    nodes: members.map(({ node, machine, address, partitions }) => ({
      hostname: node.hostname,
      address,
      role: node.role,
      partitions,
      installDisk: machine ? undefined : node.installDisk,
    })),
    losses: await listLosses(context, wipesOf(context, members)),
    warnings: findWarnings(restore, members),
    identityWarnings: members.flatMap(({ node, address }) =>
      warnIfOnlyAtMaintenanceAddress(node, address),
    ),
  };
}

/**
 * Selects the partition that holds a node's etcd data, if it has to be wiped. STATE is kept, so
 * that the node comes back with its config and its address.
 */
function partitionsToWipe({ recordStore, controlPlane }: Restore, { node, machine, etcd }: Member) {
  if (!machine) return [];
  // If an interrupted restore may have bootstrapped this node during its current boot, wipe it even
  // if it looks empty. A second bootstrap request would stop an etcd that is still starting.
  const mayBeStarting =
    node === controlPlane[0] && recordStore.read()?.bootIds[node.hostname] === machine.bootId;
  if (etcd === "empty" && !mayBeStarting) return [];

  const find = (wanted: string) => machine.partitions.find(({ label }) => label === wanted);
  const partition = find("ETCD") ?? find("EPHEMERAL");
  if (!partition) throw new RolloutError(`${nameOf(node)} reports no partition that holds etcd.`);
  return [partition];
}

const undeclaredMembersOf = ({ snapshot, nodes }: Restore) =>
  snapshot.members.filter((member) =>
    nodes.every((node) => node.hostname !== member.hostname && node.address !== member.address),
  );

function assertAllDeclared(context: Context, restore: Restore, members: readonly Member[]) {
  const configured = members.filter(({ machine }) => machine).map(({ node }) => node);
  return assertNoUndeclaredMembers(context, configured, undeclaredMembersOf(restore));
}

function findWarnings(restore: Restore, members: readonly PlannedMember[]): string[] {
  const withData = members.filter(({ etcd }) => etcd === "failing-with-data").length;
  return [
    2 * withData > Math.max(members.length, restore.snapshot.members.length) &&
      "Most members still have their data. If the cause is the network or an etcd setting, " +
        "fix that instead: it loses nothing.",
    !restore.snapshot.hasChecksum && "The file has no checksum. Only its structure was verified.",
    ...undeclaredMembersOf(restore).map(
      (member) => `${nameOf(member)} was an etcd member. Never start it from its old disk.`,
    ),
  ].filter((warning) => warning !== false);
}

/** Leaves every control plane node configured, and without etcd data. */
async function emptyControlPlane(
  context: Context,
  restore: Restore,
  members: readonly PlannedMember[],
): Promise<void> {
  const assertNoQuorum = () => readMembersWithoutQuorum(context, restore.controlPlane);
  const current = await assertNoQuorum();
  const changed = members.find(
    ({ machine }, index) => machine?.bootId !== current[index]?.machine?.bootId,
  );
  if (changed) throw new RolloutError(`${nameOf(changed.node)} has rebooted. Run this again.`);
  await assertAllDeclared(context, restore, members);
  assertLossesNamed(await findDataLosses(context, wipesOf(context, members)), restore.eraseData);

  for (const { node, machine, partitions } of members) {
    if (!machine || partitions.length === 0) continue;
    await persistActiveConfig(context, node);
    await sendWipe(context, node, { ...machine, partitions }, assertNoQuorum);
    await waitForReboot(reportingFor(context, node), node, machine.bootId);
  }
  const unconfigured = members.filter(({ machine }) => !machine);
  for (const { node, address } of unconfigured) {
    await installNode(reportingFor(context, node), node, node.machineConfig, {
      type: "install",
      disk: node.installDisk,
      reinstall: false,
      maintenanceAddress: address,
    });
  }
  const installed = unconfigured.map(({ node }) => node);
  await readFromAllNodes(context, installed, (node) => assertInstalled(context, node));
}

/** Returns a context that attributes events to a node, without marking the node as finished. */
const reportingFor = (context: Context, { hostname }: NodeSpec): Context => ({
  ...context,
  report: (event) => context.report({ hostname, ...event }),
});

async function recoverEtcd(context: Context, restore: Restore): Promise<void> {
  const { snapshot, controlPlane, recordStore } = restore;
  const members = await readMembersWithoutQuorum(context, controlPlane);
  const unready = members.find(({ machine, etcd }) => !machine || etcd !== "empty");
  if (unready) throw new RolloutError(`${nameOf(unready.node)} was not emptied. Run this again.`);
  await assertAllDeclared(context, restore, members);

  const bootIds = await readBootIds(context, restore.nodes);
  recordStore.write({ snapshotHash: snapshot.hash, bootIds });
  const reporting = reportingFor(context, controlPlane[0]);
  await startEtcd(reporting, controlPlane[0], snapshot);
  reporting.report({ type: "changed", change: { type: "restore" } });
}
