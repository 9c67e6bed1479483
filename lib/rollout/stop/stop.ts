/**
 * Why a rollout or an operation has stopped, as plain data. stop-text.ts puts a stop into words.
 *
 * `remediesOf` enforces these rules for the remedies, which are the advice to the user:
 *
 * 1. Remedies are ordered by their risk, so a remedy that bypasses a check is last.
 * 2. A bypass is never the only remedy. Its text states its risk.
 * 3. If the cause is making progress or can end by itself, the first remedy is to run again.
 * 4. No remedy pauses or removes a running node that the rollout may have broken. Without that node,
 *    nothing would keep the change from the next node.
 * 5. No bypass is offered against a storage system's refusal.
 * 6. No remedy treats a worker as switched off or lost while its Node is Ready.
 */

import { abbreviate } from "../../util/strings.ts";
import { bootPreviousEntry, catalog, type StopCode, type StopKind } from "./catalog.ts";
import { isBypass, type OfNodes, orderRemedies, type Remedy, repair } from "./remedy.ts";

/** A node that a stop is about. */
export interface StopNode {
  readonly hostname: string;
  readonly address?: string;
}

/** What a rollout can do to a node. `upgrade` is a Talos upgrade, as everywhere in the code. */
export const changeKinds = ["upgrade", "kubernetes", "config", "reboot", "install"] as const;

/** The part of a `RecordedChange` (model/baseline.ts) that a stop shows. */
export interface NodeChanged {
  readonly hostname: string;
  readonly kind: (typeof changeKinds)[number];
}

/** Why a run has ended early. It holds no secrets, and is written to the run's log as JSON. */
export interface Stop {
  readonly code: StopCode;
  readonly nodes?: readonly StopNode[];
  /** A value for the headline besides the nodes, such as a version. */
  readonly about?: string;
  /** For a wait that has timed out. `what` completes "waiting for …". */
  readonly waited?: {
    readonly what: string;
    readonly seconds: number;
    /** Whether the wait has ended before its timeout, because no answer could be expected. */
    readonly endedEarly?: boolean;
  };
  /** What was observed, with the most important fact first. A fact holds no advice. */
  readonly facts?: readonly string[];
  /** Remedies in addition to those that the catalog has for the code. */
  readonly remedies?: readonly Remedy[];
  /** Whether the cause was making progress, or can end by itself. */
  readonly mayClear?: boolean;
  /** Whether a storage system holds a node back (gates/storage-budgets.ts). */
  readonly isRefusedByStorage?: boolean;
  /**
   * Set if the cause may be on another node than the fault. With `traffic`, the nodes themselves
   * work, and only the probes between them fail.
   */
  readonly cutOff?: "node" | "traffic";
  /** The hostnames of the other nodes whose change may be the cause. */
  readonly possibleCauses?: readonly string[];
  /**
   * Set if the run was undoing the rollout, and has not finished. `stoppedAt` is the node whose
   * turn it was, if that node has not got its undo.
   */
  readonly undoing?: { readonly stoppedAt?: string };
  /** What the rollout has changed, also in earlier runs. */
  readonly changed?: readonly NodeChanged[];
  /** The hostnames of the nodes whose fault or absence the rollout may have caused. */
  readonly suspects?: readonly string[];
  /** The hostnames of running workers whose port seems blocked (plan/diagnosis/blocked-port.ts). */
  readonly portBlocked?: readonly string[];
  /** The hostnames of the etcd members whose fault is known, so that no firewall is suspected. */
  readonly diagnosed?: readonly string[];
}

/** Returns the catalog's entry for a stop, filled in with the stop's nodes and `about`. */
export function kindOf({ code, nodes = [], about = "" }: Stop): StopKind {
  const names = nodes.map(({ hostname, address }) =>
    address ? `${hostname} (${address})` : hostname,
  );
  const hostnames = nodes.map(({ hostname }) => hostname);
  return catalog[code]({ node: abbreviate(names), hostnames, about });
}

/** Lists what the user can do, the safest remedy first. */
export function remediesOf(stop: Stop): Remedy[] {
  const remedies = [...kindOf(stop).remedies, ...(stop.remedies ?? [])]
    .flatMap((remedy) => adaptToBlockedPort(remedy, stop))
    .flatMap((remedy) => adaptToRollout(remedy, stop));
  if (stop.mayClear) remedies.unshift({ action: "wait" });
  if (remedies.every(isBypass)) remedies.push(repair("Fix the problem shown above."));
  const ordered = orderRemedies(remedies);
  return stop.isRefusedByStorage ? ordered.filter((each) => !isBypass(each)) : ordered;
}

/** For workers that are known to run, replaces the advice for absent nodes with `open-port`. */
function adaptToBlockedPort(remedy: Remedy, { portBlocked = [] }: Stop): Remedy[] {
  if (remedy.action !== "bring-back" && remedy.action !== "give-up") return [remedy];
  const applies = remedy.hostnames.some((hostname) => portBlocked.includes(hostname));
  return applies ? [{ action: "open-port" }, ...withoutNodes(remedy, portBlocked)] : [remedy];
}

/** Takes these nodes out of a remedy. Drops the remedy if no node remains. */
function withoutNodes(remedy: Extract<Remedy, OfNodes>, excluded: readonly string[]): Remedy[] {
  const hostnames = remedy.hostnames.filter((hostname) => !excluded.includes(hostname));
  return hostnames.length > 0 ? [{ ...remedy, hostnames }] : [];
}

/** Extends a remedy, or drops one that would do harm or cannot help, given what the stop knows. */
function adaptToRollout(remedy: Remedy, stop: Stop): Remedy[] {
  const { suspects = [], changed = [], diagnosed = [], undoing } = stop;
  switch (remedy.action) {
    case "fix":
      // A halt's advice always stays, because it says which changes the halt lets through.
      if (remedy.duringHalt) return [remedy];
      // If an undo has stopped, the files are already correct, and only the node is behind.
      return undoing?.stoppedAt ? [] : [remedy];
    case "edit-on-node":
      // This remedy is about a firewall, which is not suspected if the real fault is known.
      return remedy.hostnames.every((hostname) => diagnosed.includes(hostname)) ? [] : [remedy];
    case "bring-back": {
      // A node that is silent since its upgrade still has its previous system.
      const upgraded = remedy.hostnames.filter(
        (hostname) => changed.findLast((each) => each.hostname === hostname)?.kind === "upgrade",
      );
      return upgraded.length > 0 ? [remedy, bootPreviousEntry(upgraded.join(", "))] : [remedy];
    }
    case "pause":
      // Rule 4: leave out the nodes that the rollout may have broken.
      return withoutNodes(remedy, suspects);
    case "remove-node":
      // Rule 4 too. With any other reason, the node is gone, has not joined, or is not declared.
      return remedy.because === "damaged" ? withoutNodes(remedy, suspects) : [remedy];
    default:
      return [remedy];
  }
}

/** Returns a copy of a stop with these remedies added. */
export const withRemedies = (stop: Stop, remedies: readonly Remedy[]): Stop => ({
  ...stop,
  remedies: [...(stop.remedies ?? []), ...remedies],
});
