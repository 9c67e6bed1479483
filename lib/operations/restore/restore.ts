/**
 * Restores etcd from a snapshot after it has permanently lost quorum, or on request.
 *
 * @see https://www.talos.dev/latest/advanced/disaster-recovery/
 */

import type { Partition } from "../../clients/talos/api.ts";
import { findClusterMismatches, rotatableSecrets } from "../../machine-config/immutable.ts";
import { controlPlaneVersionsIn } from "../../machine-config/kubernetes-versions.ts";
import { waitsForTime } from "../../machine-config/next-boot.ts";
import { documentsIn } from "../../machine-config/parse.ts";
import { waitForReboot } from "../../rollout/actions/await-reboot.ts";
import { startEtcd } from "../../rollout/actions/bootstrap.ts";
import { assertEmptyAndInstallable } from "../../rollout/actions/install.ts";
import { persistActiveConfig } from "../../rollout/actions/send-config.ts";
import { runWatched } from "../../rollout/gates/watch-waits.ts";
import { quoteFault } from "../../rollout/health/facts.ts";
import { type Context, overridesIn } from "../../rollout/model/context.ts";
import {
  isControlPlane,
  type NodeSpec,
  nameOf,
  sortByHostname,
} from "../../rollout/model/declared.ts";
import { applyOverrides, prevents, refusedStopOf } from "../../rollout/model/finding.ts";
import { orUnknown, waitFor } from "../../rollout/model/wait.ts";
import { describeFormattedDisks } from "../../rollout/observe/data/install.ts";
import { findDataLosses, type WipeCommand } from "../../rollout/observe/data/inventory.ts";
import { describeInstallDisk, readInstallDisks } from "../../rollout/observe/install-disk.ts";
import { observe } from "../../rollout/observe/observe.ts";
import { readTimeFault } from "../../rollout/observe/time.ts";
import { awaitsCreation, readBoot } from "../../rollout/observe/volumes.ts";
import { combineStops, StalePlanError, StopError } from "../../rollout/stop/error.ts";
import { type Remedy, repair } from "../../rollout/stop/remedy.ts";
import { checkBlankMachine } from "../../rollout/validation/refusals.ts";
import { RetryableError, UserError } from "../../util/errors.ts";
import { minorOf, sortVersions } from "../../util/versions.ts";
import {
  type AskConsent,
  assertLossesNamed,
  assertNonePaused,
  listLosses,
  maintenanceAddressOf,
  saveEtcdData,
  savesEtcdData,
  sendWipe,
  type WipePlan,
  warnIfOnlyAtMaintenanceAddress,
} from "../wipe.ts";
import { installMembers, reportingFor, warnOfMissingVolumes } from "./install-members.ts";
import {
  assertNoUndeclaredMembers,
  confirmQuorumLost,
  EtcdHasQuorumError,
  type Member,
  readMembers,
  readMembersWithoutQuorum,
  undeclaredAmong,
  warnOfFormerMember,
} from "./lost-quorum.ts";
import { markRestore } from "./mark.ts";
import { findUnfinishedRestore, type RecordStore, renewRecord } from "./record.ts";
import { assertAllMembersReplaced, hasQuorum, wipeTogether } from "./replace.ts";
import {
  describeBlankWorkers,
  findBlankWorkers,
  finishEtcd,
  readBootIds,
  resynchronizeNodes,
} from "./resynchronize.ts";
import type { VerifiedSnapshot } from "./snapshot-file.ts";

/** The arguments of `restoreCluster`. */
export interface RestoreRequest {
  /** All declared nodes. */
  readonly nodes: readonly NodeSpec[];
  readonly snapshot: VerifiedSnapshot;
  /** The data that the user agrees to lose, as `--erase-data` names it. */
  readonly eraseData: readonly string[];
  readonly askConsent: AskConsent;
  /** Whether a cluster that has quorum may be replaced. Such a run never resumes an earlier one. */
  readonly replace?: boolean;
  readonly recordStore: RecordStore;
}

interface Restore extends RestoreRequest {
  /** Sorted by hostname. The first receives the snapshot. */
  readonly controlPlane: readonly [NodeSpec, ...NodeSpec[]];
}

/** A control plane node, and what has to be erased on it. */
interface PlannedMember extends Member {
  /** Where its machine answered. The user consents to erasing that machine, and no other. */
  readonly address: string;
  readonly partitions: readonly Partition[];
}

/** Whether a member has this cluster's config, which it keeps during the restore. */
const isConfigured = <T extends Member>(member: T): member is T & Required<Member> =>
  member.machine !== undefined;

/** Whether a member is in maintenance mode. The restore installs it with the declared config. */
const isBlank = ({ machine }: Member) => !machine;

/**
 * Wipes the remaining etcd data, bootstraps from the snapshot and reboots the workers. Can be run
 * again after a kill at any point.
 *
 * @returns `resumed` if an earlier run had restored etcd, and this one only did the rest.
 * @throws {StopError} Before anything is erased, if etcd has or may have quorum without `replace`,
 *   if the snapshot is not this cluster's, or if data would be lost without being named.
 */
export function restoreCluster(context: Context, request: RestoreRequest) {
  return runWatched(context, request.nodes, (watched) => restoreOrResume(watched, request));
}

async function restoreOrResume(
  context: Context,
  request: RestoreRequest,
): Promise<"restored" | "resumed"> {
  const restore = checkRequest(request);
  const { recordStore } = restore;
  let outcome: "restored" | "resumed" = "restored";
  try {
    const members = await checkAndAskConsent(context, restore);
    await emptyControlPlane(context, restore, members);
    await recoverEtcd(context, restore);
  } catch (error) {
    // Quorum is expected if an interrupted run has already restored this snapshot.
    if (!(error instanceof EtcdHasQuorumError)) throw error;
    await assertResumable(context, restore, error);
    context.log("etcd already runs from this snapshot; resuming the restore");
    outcome = "resumed";
  }

  const renew = () => renewRecord(context, recordStore);
  await finishEtcd(context, restore.controlPlane[0]).finally(renew);
  const record = recordStore.read() ?? { bootIds: {}, sentAt: 0 };
  await resynchronizeNodes(context, request.nodes, record, renew).catch((error) => {
    throw context.signal.aborted ? error : asUnfinishedRestore(error, restore);
  });
  recordStore.write(undefined);
  return outcome;
}

/** Returns an error that also says that the restore is unfinished. A bug is returned as it is. */
function asUnfinishedRestore(error: unknown, { controlPlane }: Restore): unknown {
  if (error instanceof StopError) {
    const stop = combineStops("restore-unfinished", [error.stop]);
    // Do not advise pausing a control plane node, because the restore would then refuse to resume.
    const pausesMember = (remedy: Remedy) =>
      remedy.action === "pause" &&
      controlPlane.some(({ hostname }) => remedy.hostnames.includes(hostname));
    const remedies = stop.remedies?.filter((remedy) => !pausesMember(remedy));
    return new StopError({ ...stop, remedies });
  }
  if (!(error instanceof UserError)) return error;
  // The snapshot may have brought back a record or a baseline that cannot be read. That error is
  // only text, and has its own advice, which "Afterwards" refers to.
  const advice = "The restore is not finished. Afterwards, run it again within an hour.";
  return new UserError(`${error.message}\n${advice}`);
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
  // Fail now if the record of an earlier restore cannot be read, and not after the wipe.
  request.recordStore.read();
  for (const node of controlPlane) assertKeysMatch(restore, node, node.machineConfig, "declared");
  return restore;
}

const findUnfinished = (context: Context, { recordStore, snapshot, controlPlane }: Restore) =>
  findUnfinishedRestore(context, recordStore, snapshot.hash, controlPlane[0]);

async function assertResumable(context: Context, restore: Restore, error: EtcdHasQuorumError) {
  const unfinished = await findUnfinished(context, restore);
  if (unfinished === "resumable") return;
  if (!unfinished) throw error;
  throw new StopError({ code: "restore-expired" });
}

/** Reads the members again after the consent. Without `replace`, quorum is an error. */
const rereadMembers = (context: Context, { replace, controlPlane }: Restore) =>
  (replace ? readMembers : readMembersWithoutQuorum)(context, controlPlane);

/** Checks that the snapshot belongs to the config's cluster, by its encryption key or its CA. */
function assertKeysMatch({ snapshot }: Restore, node: NodeSpec, config: string, source: string) {
  const problem = snapshot.findKeyProblem(config);
  if (!problem) return;
  throw new StopError({
    code: "snapshot-does-not-fit",
    about: snapshot.path,
    facts: [`with the ${source} config of ${node.hostname}, ${problem}`],
  });
}

/** Runs every check, saves the remaining data and asks the user. It changes no node. */
async function checkAndAskConsent(context: Context, restore: Restore): Promise<PlannedMember[]> {
  const members = await planMembers(context, restore);
  for (const { node, etcd } of members) {
    // With `replace`, the data is saved after the prompt, because the cluster may be in use.
    if (etcd === "failing-with-data" && !restore.replace)
      await saveEtcdData(context, node, "rescued");
  }
  const plan = await describeWipes(context, restore, members);
  assertLossesNamed(plan.losses, restore.eraseData);
  await restore.askConsent(plan);
  return members;
}

async function planMembers(context: Context, restore: Restore): Promise<PlannedMember[]> {
  const { replace, controlPlane } = restore;
  const found = await (replace ? readMembers : confirmQuorumLost)(context, controlPlane);
  await assertAllMembersReplaced(context, found);
  const members: PlannedMember[] = [];
  for (const member of found) {
    const { node, machine } = member;
    const address = machine ? node.address : await maintenanceAddressOf(context, node);
    members.push({ ...member, address, partitions: partitionsToWipe(restore, member) });
    if (machine) assertKeysMatch(restore, node, machine.config, "running");
    else {
      await assertEmptyAndInstallable(context, { ...node, address });
      await assertMachineFits(context, node);
    }
  }
  await assertAllDeclared(context, restore, members);
  // Kubernetes comes first, because the older Talos has to support the version that stays.
  assertNoMinorDowngrade(members, "kubernetesVersion");
  assertNoMinorDowngrade(members, "talosVersion");
  assertVersionsFit(members);
  assertSettingsFit(members);
  await assertTimeIsKnown(context, members);
  return members;
}

/** Checks that no member would wait for the time after its wipe, with its data gone. */
async function assertTimeIsKnown(context: Context, members: readonly PlannedMember[]) {
  for (const { node, machine, partitions } of members) {
    if (!machine || partitions.length === 0 || !waitsForTime(documentsIn(machine.config))) continue;
    const fault = await readTimeFault(context, node);
    if (!fault) continue;
    throw new StopError({
      code: "boot-would-hang",
      nodes: [node],
      facts: [`${quoteFault(fault, [machine.config])}. etcd does not start without the time`],
      remedies: [
        repair("Bring the time server back."),
        repair(
          "If it is gone, list another in the patches, and also on each control plane node, with " +
            "talosctl edit machineconfig.",
        ),
      ],
    });
  }
}

/** Checks a blank machine as the plan of `pulumi up` does, before any other member is wiped. */
async function assertMachineFits(context: Context, node: NodeSpec): Promise<void> {
  const machine = await waitFor(context, `the hardware of ${nameOf(node)}`, async () => {
    const found = (await observe(context, [node])).nodes.get(node.hostname);
    if (found?.state === "maintenance") return found;
    throw new RetryableError(found?.state === "unreachable" ? found.reason : "it has a config");
  });
  const allowed = overridesIn(context);
  const findings = applyOverrides(checkBlankMachine(node, machine), allowed, node.hostname);
  if (findings.some(prevents)) throw new StopError(refusedStopOf(node, findings.filter(prevents)));
}

/**
 * Checks that no member runs a newer minor version than is declared. A member keeps its Talos and
 * its config, so the restore would not take it back, and neither would `pulumi up` afterwards.
 */
function assertNoMinorDowngrade(members: Member[], key: "kubernetesVersion" | "talosVersion") {
  const kubernetesIn = (config: string) => controlPlaneVersionsIn([config]).at(-1);
  const isTalos = key === "talosVersion";
  const ahead = members.filter(isConfigured).flatMap(({ node, machine }) => {
    const running = isTalos ? machine.talosVersion : kubernetesIn(machine.config);
    const declared = isTalos ? node.talosVersion : kubernetesIn(node.machineConfig);
    return running && declared && minorOf(running) > minorOf(declared) ? { node, running } : [];
  });
  const version = sortVersions(ahead.map(({ running }) => running)).at(-1);
  if (!version) return;
  throw new StopError({
    code: isTalos ? "restore-keeps-talos" : "restore-keeps-kubernetes",
    nodes: ahead.map(({ node }) => node),
    about: version,
    remedies: [{ action: "set-version", key, version }],
  });
}

/**
 * Checks that a reinstalled member's Kubernetes version fits that of the other members. A
 * reinstalled member gets the declared config, and the others keep their configs. API servers may
 * be one minor version apart, and no upgrade closes a wider gap.
 *
 * @see https://kubernetes.io/releases/version-skew-policy/#kube-apiserver
 */
function assertVersionsFit(members: readonly Member[]): void {
  const keptConfigs = members.filter(isConfigured).map(({ machine }) => machine.config);
  const newConfigs = members.filter(isBlank).map(({ node }) => node.machineConfig);
  const [kept] = controlPlaneVersionsIn(keptConfigs);
  const [declared] = controlPlaneVersionsIn(newConfigs);
  if (!kept || !declared || Math.abs(minorOf(declared) - minorOf(kept)) <= 1) return;
  throw new StopError({
    code: "versions-apart",
    about: declared,
    remedies: [{ action: "set-version", key: "kubernetesVersion", version: kept }],
  });
}

/**
 * Checks that a reinstalled member gets the other members' cluster-wide immutable settings, which
 * `pulumi up` would refuse to align later. Tokens may differ, because `pulumi up` can finish their
 * rotation.
 */
function assertSettingsFit(members: readonly Member[]): void {
  for (const { node } of members.filter(isBlank)) {
    const comparisons = members.filter(isConfigured).map((kept) => ({
      hostname: kept.node.hostname,
      paths: findClusterMismatches(kept.machine.config, node.machineConfig, rotatableSecrets),
    }));
    const [other] = comparisons;
    // The members of an imported cluster may disagree with each other. Matching one is enough.
    if (!other || comparisons.some(({ paths }) => paths.length === 0)) continue;
    throw new StopError({
      code: "settings-differ",
      nodes: [node],
      about: other.hostname,
      facts: other.paths,
    });
  }
}

/**
 * Describes the wipes of all members together, so that a replica on one wiped member does not count
 * as a surviving copy of another member's data.
 */
const wipesOf = (context: Context, members: readonly PlannedMember[]): WipeCommand => ({
  wipes: members.filter(isConfigured).map(({ node, machine, partitions }) => ({
    node,
    machine,
    erased: partitions,
    etcdHasCopy: savesEtcdData(context, node),
  })),
  installs: members.filter(isBlank).map(({ node, address }) => ({ ...node, address })),
  forgetsCopies: true,
});

async function describeWipes(
  context: Context,
  restore: Restore,
  members: readonly PlannedMember[],
): Promise<WipePlan> {
  const readDisk = async ({ machineConfig, installDisk }: NodeSpec, address: string) =>
    describeInstallDisk(
      installDisk,
      await orUnknown(readInstallDisks(context, address, machineConfig, installDisk)),
    );
  const describe = async ({ node, machine, address, partitions }: PlannedMember) => ({
    hostname: node.hostname,
    address,
    role: node.role,
    partitions,
    installDisk: machine ? undefined : await readDisk(node, address),
  });
  const blankWorkers = await findBlankWorkers(context, restore.nodes);
  return {
    nodes: await Promise.all(members.map(describe)),
    losses: await listLosses(context, wipesOf(context, members)),
    warnings: [
      ...findWarnings(restore, members),
      ...(await Promise.all(members.map((member) => warnOfFormats(context, member)))).flat(),
      ...(await warnIfResumable(context, restore, members)),
      ...(blankWorkers.length > 0 ? [`${describeBlankWorkers(blankWorkers)}.`] : []),
    ],
    identityWarnings: members.flatMap(({ node, address }) =>
      warnIfOnlyAtMaintenanceAddress(node, address),
    ),
  };
}

/**
 * Selects the partition that holds a node's etcd data, if it has to be wiped. STATE is kept, so
 * that the node comes back with its config and its address.
 */
function partitionsToWipe(restore: Restore, { node, machine, etcd }: Member) {
  const { recordStore, controlPlane, replace } = restore;
  if (!machine) return [];
  // If an interrupted restore may have bootstrapped this node during its current boot, wipe it even
  // if it looks empty. A second bootstrap request would stop an etcd that is still starting.
  const mayBeStarting =
    node === controlPlane[0] && recordStore.read()?.bootIds[node.hostname] === machine.bootId;
  // While the old cluster may work, an empty node can join it at any moment.
  if (etcd === "empty" && !mayBeStarting && !replace) return [];

  const find = (wanted: string) => machine.partitions.find(({ label }) => label === wanted);
  const partition = find("ETCD") ?? find("EPHEMERAL");
  if (!partition) throw new StopError({ code: "no-etcd-partition", nodes: [node] });
  return [partition];
}

const undeclaredMembersOf = ({ snapshot, nodes }: Restore) =>
  undeclaredAmong(snapshot.members, nodes);

function assertAllDeclared(context: Context, restore: Restore, members: readonly Member[]) {
  const configured = members.filter(isConfigured).map(({ node }) => node);
  return assertNoUndeclaredMembers(context, configured, undeclaredMembersOf(restore));
}

function findWarnings(restore: Restore, members: readonly PlannedMember[]): string[] {
  const withData = members.filter(({ etcd }) => etcd === "failing-with-data").length;
  const memberCount = Math.max(members.length, restore.snapshot.members.length);
  return [
    members.some(hasQuorum) &&
      "The cluster works. Every change since the snapshot is undone, and the Kubernetes API is " +
        "down meanwhile.",
    withData > memberCount / 2 &&
      "Most members still have their data. If the cause is the network or an etcd setting, " +
        "fix that instead: it loses nothing.",
    !restore.snapshot.hasChecksum && "The file has no checksum. Only its structure was verified.",
    ...undeclaredMembersOf(restore).map(warnOfFormerMember),
  ].filter((warning) => warning !== false);
}

/** Lists the blank disks on which a member creates a missing volume, once the restore boots it. */
async function warnOfFormats(context: Context, member: PlannedMember): Promise<string[]> {
  const { node, machine, address, partitions } = member;
  if (machine && partitions.length === 0) return [];
  const read = async () =>
    machine
      ? (await readBoot(context, address, machine.config)).placements.filter(awaitsCreation)
      : (await readInstallDisks(context, address, node.machineConfig, node.installDisk))
          ?.placements;
  const placements = await waitFor(context, `the disks of ${nameOf(node)}`, read, {
    code: "data-unknown",
  });
  return describeFormattedDisks(placements ?? []).map((text) => `On ${node.hostname}, ${text}.`);
}

async function warnIfResumable(context: Context, restore: Restore, members: readonly Member[]) {
  if (!members.some(hasQuorum) || (await findUnfinished(context, restore)) !== "resumable")
    return [];
  return ["A restore from this file is unfinished. To finish it instead, omit --replace."];
}

/** Leaves every control plane node configured, and without etcd data. */
async function emptyControlPlane(
  context: Context,
  restore: Restore,
  members: readonly PlannedMember[],
): Promise<void> {
  const current = await rereadMembers(context, restore);
  const changed = members.find(
    ({ machine }, index) => machine?.bootId !== current[index]?.machine?.bootId,
  );
  if (changed) throw new StalePlanError(`${nameOf(changed.node)} has rebooted`);
  await assertAllDeclared(context, restore, members);
  assertLossesNamed(await findDataLosses(context, wipesOf(context, members)), restore.eraseData);

  const awaitReboot = ({ node, machine }: Member) =>
    waitForReboot(reportingFor(context, node), node, machine?.bootId);
  if (restore.replace) {
    await assertAllMembersReplaced(context, current);
    const targets = members.map((member, index) => ({ ...member, ...current[index] }));
    await wipeTogether(context, targets, awaitReboot);
  } else {
    const assertNoQuorum = () => rereadMembers(context, restore);
    for (const member of members.filter(({ partitions }) => partitions.length > 0)) {
      const { node, machine, partitions } = member;
      await persistActiveConfig(context, node);
      await sendWipe(context, node, { bootId: machine?.bootId, partitions }, assertNoQuorum);
      await awaitReboot(member);
    }
  }
  for (const { node, machine } of members)
    if (machine) warnOfMissingVolumes(reportingFor(context, node), node, machine.config);
  await installMembers(context, members.filter(isBlank), restore.eraseData);
}

async function recoverEtcd(context: Context, restore: Restore): Promise<void> {
  const { snapshot, controlPlane, recordStore } = restore;
  const members = await rereadMembers(context, restore);
  const unready = members.find(({ machine, etcd }) => !machine || etcd !== "empty");
  if (unready) throw new StalePlanError(`${nameOf(unready.node)} was not emptied`);
  await assertAllDeclared(context, restore, members);

  const bootIds = await readBootIds(context, restore.nodes);
  await markRestore(context, controlPlane, bootIds);
  const sentAt = context.clock.now();
  recordStore.write({ snapshotHash: snapshot.hash, bootIds, sentAt, updatedAt: sentAt });
  const reporting = reportingFor(context, controlPlane[0]);
  await startEtcd(reporting, controlPlane[0], snapshot);
  reporting.report({ type: "changed", change: { type: "restore" } });
}
