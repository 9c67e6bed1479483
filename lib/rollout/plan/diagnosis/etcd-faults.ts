/**
 * The part of the diagnosis that is about etcd. It needs only what the control plane reports, so a
 * step that stops can give the same diagnosis as the plan.
 */

import { mayHaveBroken } from "../../halt/halt.ts";
import type { Baseline } from "../../model/baseline.ts";
import { hostnamesOf } from "../../model/declared.ts";
import { type Finding, refusal, refusalIf, warning } from "../../model/finding.ts";
import {
  type EtcdSymptoms,
  exitedStates,
  type MemberState,
  membersIn,
  type ObservedMember,
} from "../../observe/symptoms.ts";
import { bringBack, runbook } from "../../stop/catalog.ts";
import { edit, type Remedy, repair } from "../../stop/remedy.ts";
import { adviseOnCorruption, adviseReplacement, adviseRestore } from "./lost-data.ts";

/** The advice for a node whose `/var` is full. */
export const freeSpace = (address: string) =>
  repair(
    "Free some space, or enlarge the disk. To see what uses it, run " +
      `talosctl -n ${address} usage -H -d 2 /var.`,
  );

/** The advice for a quorum that may depend on members that phoebe does not know. */
export const switchOnUndeclared = repair(
  "If you have switched off a member that is no longer declared, switch it on.",
);

/**
 * Describes each state in which a member does not vote, with the advice that erases nothing.
 * `nodes` lists the members in that state, and `address` and `cause` are those of the first.
 */
const faults = {
  silent: (nodes) => warning(`there is no answer from ${nodes}`),
  blank: (nodes) => warning(`Talos is in maintenance mode on ${nodes}`, switchOnUndeclared),
  empty: (nodes) => warning(`etcd has no data on ${nodes}`),
  damaged: (nodes, address) =>
    warning(`etcd cannot start on ${nodes}, where its data is damaged`, readLog(address)),
  "disk full": (nodes, address) =>
    warning(`etcd cannot start on ${nodes}, where the disk is full`, freeSpace(address)),
  "disk error": (nodes, address) =>
    warning(
      `etcd cannot start on ${nodes}, where the disk reports an input/output error`,
      repair(
        "Check the disk and its connection, and replace the disk if it is failing. To see the " +
          `kernel's errors, run talosctl -n ${address} dmesg.`,
      ),
    ),
  failed: (nodes, address) =>
    warning(
      `etcd cannot start on ${nodes}`,
      readLog(address),
      { action: "fix" },
      restartEtcd(address),
    ),
  "awaits time": (nodes, _, cause) =>
    warning(
      `etcd waits for time sync on ${nodes}${cause ? ` (${cause})` : ""}`,
      repair("If that lasts, let the nodes resolve and reach their time server."),
      edit("List a time server that works in a TimeSyncConfig."),
    ),
} satisfies Partial<
  Record<MemberState, (nodes: string, address: string, cause?: string) => Finding>
>;

type FaultState = keyof typeof faults;

const readLog = (address: string) =>
  repair(`Look for the cause in etcd's log: talosctl -n ${address} logs etcd.`);

/** Advises talosctl, because `phoebe reboot` needs the Kubernetes API, which may be down. */
const restartEtcd = (address: string) =>
  repair(
    "If Talos 1.14 or older has given up on etcd, only a reboot starts it again. Once the cause " +
      `is gone, run talosctl -n ${address} reboot, which does not drain the node.`,
  );

function describeFaults(members: readonly ObservedMember[]): Finding[] {
  return [...Map.groupBy(members, ({ state }) => state as FaultState)].map(([state, alike]) => {
    const { address, cause } = alike[0] as ObservedMember;
    return faults[state](hostnamesOf(alike).join(", "), address, cause);
  });
}

/**
 * Finds the members without which etcd has no quorum, or an alarm. The finding is a refusal if
 * waiting cannot end it.
 *
 * @param snapshot - The path of the snapshot that a restore would use.
 */
export function findEtcdOutage(
  etcd: EtcdSymptoms,
  snapshot: string | undefined,
): Finding | undefined {
  return findMissingMembers(etcd, snapshot) ?? findAlarm(etcd);
}

function findMissingMembers(etcd: EtcdSymptoms, snapshot: string | undefined) {
  const missing = etcd.members.filter(({ state }) => state in faults);
  if (etcd.hasLeader || 2 * missing.length < etcd.members.length) return undefined;
  // Half of the members or more seem to be missing. That alone proves no outage: silent members may
  // have a quorum that this computer cannot reach, and blank machines may be new nodes.
  const silent = hostnamesOf(membersIn(etcd, "silent"));
  const mayHaveQuorum = 2 * silent.length > etcd.members.length;
  const reportsNoLeader = membersIn(etcd, "leaderless").length > 0;
  const hasStopped = membersIn(etcd, ...exitedStates, "awaits time").length > 0 && !mayHaveQuorum;
  const hasLostAllData =
    snapshot !== undefined && membersIn(etcd, "blank", "empty").length === etcd.members.length;
  const isProven = reportsNoLeader || hasStopped || hasLostAllData;
  if (!isProven) return undefined;

  const causes = describeFaults(missing);
  const restore = adviseRestore(etcd, snapshot);
  const remedies: Remedy[] = [
    ...(silent.length > 0 ? bringBack(silent) : []),
    ...causes.flatMap((cause) => cause.remedies),
    ...restore,
  ];
  if (restore.length === 0) remedies.push({ action: "give-up", hostnames: hostnamesOf(missing) });
  const cause = causes.map(({ message }) => message).join(", and ");
  const message = `etcd has no quorum, because ${cause}`;
  const mayEndByItself = membersIn(etcd, "silent", "awaits time").length > 0;
  return refusalIf("etcd-quorum", !mayEndByItself, message, ...remedies);
}

function findAlarm(etcd: EtcdSymptoms): Finding | undefined {
  if (etcd.alarm === "CORRUPT") {
    const diverged = hostnamesOf(etcd.members.filter(({ hasDiverged }) => hasDiverged));
    const where = diverged.length > 0 ? ` on ${diverged.join(", ")}` : "";
    const message = `etcd has found damaged data${where} (alarm CORRUPT), and rejects every write`;
    return refusal("etcd-alarm", message, ...adviseOnCorruption(etcd));
  }
  if (etcd.alarm !== "NOSPACE") return undefined;
  const addresses = membersIn(etcd, "no fault", "leaderless").map(({ address }) => address);
  const commands = [
    ...addresses.map((address) => `talosctl -n ${address} etcd defrag`),
    `talosctl -n ${addresses[0]} etcd alarm disarm`,
  ];
  return refusal(
    "etcd-alarm",
    "etcd is out of space (alarm NOSPACE), and rejects every write",
    repair(
      `Run ${commands.join(" && ")}. If the alarm returns, raise the quota: see ${runbook.etcd}.`,
    ),
  );
}

/**
 * Finds the members that are down for a known reason, although too few to cost the quorum.
 *
 * @param baseline - The baseline of an unfinished rollout. phoebe does not advise replacing a node
 *   that the rollout may have broken, because the change could then reach the next node.
 */
export function findStoppedMembers(etcd: EtcdSymptoms, baseline: Baseline | undefined): Finding[] {
  return membersIn(etcd, ...exitedStates, "awaits time").flatMap((member) => {
    const { hostname } = member;
    const hasUnclearCause = member.state === "disk error" || member.state === "failed";
    const lastResort: Remedy[] =
      hasUnclearCause || mayHaveBroken(baseline, hostname)
        ? [{ action: "give-up", hostnames: [hostname] }]
        : adviseReplacement(etcd, member);
    return describeFaults([member]).map(({ message, remedies }) =>
      warning(message, ...remedies, ...lastResort),
    );
  });
}
