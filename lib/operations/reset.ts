/** Tears a cluster down. Only an explicit command runs this, never Pulumi. */

import { roleIn } from "../machine-config/parse.ts";
import { assertMembersDeclared } from "../rollout/gates/etcd.ts";
import { withLeaseIfAvailable } from "../rollout/gates/lease.ts";
import { runWatched } from "../rollout/gates/watch-waits.ts";
import type { Context } from "../rollout/model/context.ts";
import { isControlPlane, type NodeSpec, nameOf, refOf } from "../rollout/model/declared.ts";
import { note, trackNode } from "../rollout/model/events.ts";
import { findUndeclaredNodes } from "../rollout/model/node-names.ts";
import { orUnknown, waitFor } from "../rollout/model/wait.ts";
import type { PartitionWipe } from "../rollout/observe/data/inventory.ts";
import { readLocalEtcd, readMembership } from "../rollout/observe/etcd.ts";
import { etcdSatisfies } from "../rollout/observe/etcd-rules.ts";
import { listNodes, tryApi } from "../rollout/observe/kubernetes.ts";
import { findMachine } from "../rollout/observe/observe.ts";
import { allowForRun } from "../rollout/stop/override-remedies.ts";
import { RetryableError } from "../util/errors.ts";
import {
  assertNoUndeclaredMembers,
  undeclaredAmong,
  warnOfFormerMember,
} from "./restore/lost-quorum.ts";
import type { VerifiedSnapshot } from "./restore/snapshot-file.ts";
import {
  type AskConsent,
  assertNonePaused,
  listLosses,
  maintenanceAddressOf,
  readFromAllNodes,
  readIdentifiedMachine,
  saveEtcdData,
  savesEtcdData,
  sendWipe,
  systemPartitionsOf,
  type WipePlan,
  warnIfOnlyAtMaintenanceAddress,
} from "./wipe.ts";

/** The arguments of `resetCluster`. */
export interface ResetRequest {
  /** All declared nodes. */
  readonly nodes: readonly NodeSpec[];
  /** etcd's members in the newest snapshot. They are used if etcd cannot list its members. */
  readonly lastMembers: VerifiedSnapshot["members"];
  readonly askConsent: AskConsent;
  /** Removes the cluster from Pulumi's state. Calling it twice has to be harmless. */
  readonly forgetCluster: () => Promise<void>;
}

type Target = PartitionWipe & { readonly node: NodeSpec };

/**
 * Wipes every node into maintenance mode. Can be run again after a kill at any point.
 *
 * Pulumi's state and the etcd snapshots are what keeps `pulumi up` from bootstrapping a second
 * cluster. So the state is cleared and the snapshots are archived last, once every node is in
 * maintenance mode. The bootstrap then needs no exception for resets.
 */
export function resetCluster(context: Context, request: ResetRequest): Promise<void> {
  return runWatched(context, request.nodes, (watched) => confirmAndReset(watched, request));
}

async function confirmAndReset(context: Context, request: ResetRequest): Promise<void> {
  const { nodes } = request;
  const { targets, plan } = await planReset(context, request);
  // Destroying the data is this command's purpose, so confirming the list is consent.
  await request.askConsent(plan);

  // Never wait for the Lease that excludes other runs. A rollout releases the Lease between nodes,
  // so a waiting reset would wipe the cluster in the middle of someone else's run.
  if (targets.length > 0)
    await withLeaseIfAvailable(context, "a reset", (recheckLease) =>
      saveAndWipe(context, targets, recheckLease),
    );
  for (const node of nodes)
    await trackNode(context, node.hostname, (tracked) => waitForMaintenance(tracked, node));

  await request.forgetCluster();
  const folder = context.snapshots.archive();
  if (folder) note(context, `moved the cluster's etcd snapshots to ${folder}`);
}

/** Finds the configured nodes, and what a reset would erase. It changes nothing. */
export async function planReset(
  context: Context,
  { nodes, lastMembers }: Pick<ResetRequest, "nodes" | "lastMembers">,
): Promise<{ targets: readonly Target[]; plan: WipePlan }> {
  assertNonePaused(nodes);
  const targets = await findTargets(context, nodes);
  const warnings = [
    ...(await checkControlPlaneDeclared(context, targets, undeclaredAmong(lastMembers, nodes))),
    ...(await describeUndeclaredNodes(context, nodes)),
  ];
  // A machine that answers only at a `maintenanceAddress` may not be the declared node. The user
  // must confirm these warnings interactively, even with --yes.
  const identityWarnings: string[] = [];
  for (const node of nodes.filter(({ maintenanceAddress }) => maintenanceAddress))
    identityWarnings.push(
      ...warnIfOnlyAtMaintenanceAddress(node, await maintenanceAddressOf(context, node)),
    );
  const losses = await listLosses(context, {
    wipes: targets,
  });
  const described = nodes.map((node) => ({
    ...refOf(node),
    partitions: targets.find((target) => target.node.hostname === node.hostname)?.erased ?? [],
  }));
  return { targets, plan: { nodes: described, losses, warnings, identityWarnings } };
}

async function saveAndWipe(
  context: Context,
  targets: readonly Target[],
  recheckLease: () => Promise<void>,
): Promise<void> {
  const controlPlane = targets.filter(({ node }) => isControlPlane(node));
  const workers = targets.filter(({ node }) => !isControlPlane(node));
  for (const { node } of controlPlane) {
    const remedies = () => allowForRun([`skip/snapshot/${node.hostname}`], context.overrides.allow);
    const options = { nodes: [node], remedies };
    if (await waitFor(context, nameOf(node), () => hasDataToSave(context, node), options))
      await saveEtcdData(context, node, "final");
  }

  // Wipe the workers first. A worker that reboots needs the control plane to issue its Talos API
  // certificate.
  for (const group of [workers, controlPlane]) {
    await recheckLease();
    await wipe(context, group);
  }
}

async function findTargets(context: Context, nodes: readonly NodeSpec[]): Promise<Target[]> {
  const targets = await readFromAllNodes(context, nodes, async (declared) => {
    const machine = await readIdentifiedMachine(context, declared);
    if (!machine) return [];
    const node = { ...declared, role: roleIn(machine.config) };
    return [
      {
        node,
        machine,
        erased: systemPartitionsOf(machine),
        etcdHasCopy: savesEtcdData(context, node),
      },
    ];
  });
  return targets.flat();
}

/**
 * Checks that the reset leaves no etcd member running, even if the declared members are empty
 * already.
 *
 * @param formerMembers - The undeclared members in the newest snapshot.
 * @returns Warnings about the former members that do not answer.
 */
async function checkControlPlaneDeclared(
  context: Context,
  targets: readonly Target[],
  formerMembers: ResetRequest["lastMembers"],
): Promise<string[]> {
  const configured = targets.map(({ node }) => node);
  const controlPlane = configured.filter(isControlPlane);
  const hasControlPlane = controlPlane.length > 0;
  const membership = hasControlPlane ? await orUnknown(readMembership(context)) : undefined;
  if (membership) assertMembersDeclared(context, membership);
  const possibleMembers = membership ? [] : formerMembers;
  await assertNoUndeclaredMembers(
    context,
    hasControlPlane ? controlPlane : configured,
    possibleMembers,
  );
  return possibleMembers.map(warnOfFormerMember);
}

async function describeUndeclaredNodes(context: Context, nodes: readonly NodeSpec[]) {
  const kubeNodes = (await tryApi(context, listNodes)) ?? [];
  return findUndeclaredNodes(kubeNodes, nodes).map(
    ({ metadata }) => `${metadata.name} is not declared, and keeps its config and its data.`,
  );
}

/**
 * Whether a node has etcd data to back up before it is wiped. Early in a boot this throws a
 * `RetryableError`, because the data directory looks empty until its partition is mounted.
 */
async function hasDataToSave(context: Context, node: NodeSpec) {
  // If the user skips the snapshot, return true, so that `saveEtcdData` runs and logs the skip.
  if (!savesEtcdData(context, node)) return true;
  const etcd = await readLocalEtcd(context, node);
  if (await context.talos.hasEtcdData(node.address)) return true;
  if (etcdSatisfies(etcd, "empty means nothing to save")) return false;
  throw new RetryableError("it is unknown whether it has etcd data");
}

async function wipe(context: Context, targets: readonly Target[]): Promise<void> {
  for (const { node, erased } of targets) await sendWipe(context, node, { partitions: erased });
  for (const { node } of targets) {
    await waitForMaintenance(context, node);
    context.report({ type: "changed", hostname: node.hostname, change: { type: "reset" } });
  }
}

function waitForMaintenance(context: Context, node: NodeSpec): Promise<void> {
  const check = async () => {
    const { state } = await findMachine(context, node);
    if (state !== "maintenance") throw new RetryableError(`it is ${state}`);
  };
  return waitFor(context, `${nameOf(node)} to enter maintenance mode`, check, {
    code: "not-in-maintenance",
    nodes: [node],
  });
}
