/**
 * How a change to a running node is gated, sent, verified and rolled back. These decisions are
 * pure. `actions/change.ts`, `configure.ts` and `upgrade-talos.ts` carry them out, and
 * `actions/verify.ts` does the waiting.
 *
 *               config change                         Talos upgrade               phoebe reboot
 *   gates       selectDisruption, selectGating        selectGating                selectGating
 *   send        selectDelivery                        install, recheck, reboot    reboot
 *   verify      selectVerification, selectPatience    selectRebootVerification    the same
 *   roll back   selectRollbackRule, selectRollback    never                       never
 *
 * After any reboot, the node must first have a new boot ID and its own hostname. It must run the
 * declared image after an upgrade, and its previous one after `phoebe reboot`. A node that fails
 * verification stays unverified (model/node-state.ts), unless its rollback passes it.
 *
 * machine-config/impact.ts derives a config change's `mode` and `tryFirst` from the edit, and
 * model/conditions.ts says what "healthy" means. Three kinds of change need no decision:
 *
 * - A new node is verified by the `ready` step (actions/await-ready.ts).
 * - An edit that only the installer reads is applied without gates or verification.
 * - A Kubernetes upgrade is verified once each component runs the new version and each API server
 *   is ready (actions/upgrade-kubernetes.ts). It is never rolled back.
 */

import type { ComponentFailure } from "../../clients/talos/diagnostics.ts";
import { type ConfigMode, livePartOf } from "../../machine-config/impact.ts";
import { changedOsSettings, encryptionKeysIdOf } from "../../machine-config/os-settings.ts";
import type { Role } from "../../machine-config/parse.ts";
import { isControlPlane } from "../model/declared.ts";
import type { Disruption, Gate } from "../model/gate-table.ts";
import { type Condition, failing } from "../model/conditions.ts";
import type { ObservedApi } from "../observe/observe.ts";
import { hostnameIn } from "./regressions.ts";

/** What was known about a node when its change was planned. */
export interface BeforeChange {
  readonly role: Role;
  readonly api: ObservedApi["state"];
  readonly mayHaveJoined: boolean;
  /** Whether Talos or Kubernetes reported a problem with it. */
  readonly hadProblems: boolean;
  readonly wasUnverified: boolean;
}

// Gates

/**
 * Selects the row of the gate table for a config change or a Talos downgrade. The repair of a
 * control plane whose API servers are all down is an `outage`, and skips the gates that need the
 * API.
 */
export function selectDisruption(mode: ConfigMode | "upgrade", before: BeforeChange): Disruption {
  return before.api === "down" && isControlPlane(before) && mode !== "live" ? "outage" : mode;
}

/** Whether a change passes its row of the gate table, and is recorded on the Node beforehand. */
export type Gating =
  | "gated-and-recorded"
  /** There is no API. The change is recorded only if it fails, and the API is back by then. */
  | "gated-only"
  /** The node is not in a cluster. If it joins before the change begins, it is planned again. */
  | "ungated"
  /** The change waits for the API, and is then planned again. */
  | "postponed";

/** Selects how a change is gated. */
export function selectGating(
  disruption: Disruption,
  before: BeforeChange,
  skippedGates: readonly Gate[],
): Gating {
  if (!before.mayHaveJoined) return "ungated";
  if (before.api === "ready") return "gated-and-recorded";
  // Three kinds of change must work without the API: those that restart nothing, those that repair
  // the API, and those for which the user skips the lease.
  const needsNoApi =
    disruption === "live" || disruption === "outage" || skippedGates.includes("lease");
  return needsNoApi ? "gated-only" : "postponed";
}

// Sending a config

/** How a config reaches the node. In try mode, Talos reverts a config that is not confirmed. */
export type Delivery =
  | { readonly method: "apply" | "try" | "stage-and-reboot" }
  /** `livePart` is the config without the changes that need the reboot. */
  | { readonly method: "try-then-reboot"; readonly livePart: string };

/** Selects how a planned config change is sent. */
export function selectDelivery(
  { mode, tryFirst }: { readonly mode: ConfigMode; readonly tryFirst: boolean },
  { active, talosVersion }: { readonly active: string; readonly talosVersion: string },
  config: string,
): Delivery {
  if (mode !== "reboot") return { method: tryFirst ? "try" : "apply" };
  return tryFirst
    ? { method: "try-then-reboot", livePart: livePartOf(active, config, talosVersion) }
    : { method: "stage-and-reboot" };
}

// Verification

/**
 * What a node must satisfy after a config change. Its config is "effective" once it is active, and
 * the volumes, kernel modules and sysctls that were changed have taken effect.
 */
export type Verification =
  /**
   * The config is effective, the node is healthy, and it has all that it had before a reboot. For a
   * control plane node, the control plane is healthy too. Inessential faults that are older than
   * the rollout are warnings (`toleranceOf`). The node is then uncordoned.
   */
  | "full"
  /** The config is effective, and the node has no problems but its earlier ones. */
  | "no-new-problems"
  /** The config is effective. The node's earlier problems are warnings. */
  | "config-with-warnings"
  /** The config is effective. Nothing else can be checked outside a cluster. */
  | "config-only";

/** A config that a node has just been given. */
export interface AppliedConfig {
  readonly direction: "forward" | "rollback";
  readonly mode: ConfigMode;
  /** Whether the edit cannot affect any service (`leavesServicesAlone`). */
  readonly isHarmless: boolean;
  /** Whether the node is in the cluster now. */
  readonly hasJoined: boolean;
  /** Whether the node's upgrade was verified with `full-except-extensions`. */
  readonly followsUpgrade: boolean;
  /** Whether the node had an essential fault before the rollout began. */
  readonly wasBroken: boolean;
}

/** Selects how a config change, or its rollback, is verified. */
export function selectVerification(applied: AppliedConfig, before: BeforeChange): Verification {
  if (!applied.hasJoined) return "config-only";
  // An earlier change or upgrade may still owe the full checks.
  if (applied.mode === "reboot" || before.wasUnverified || applied.followsUpgrade) return "full";

  const wasHealthy = before.api === "ready" && !before.hadProblems;
  if (applied.isHarmless) return wasHealthy ? "full" : "config-with-warnings";
  // A rollback cannot make a node healthier than it was before the change.
  if (applied.direction === "rollback") return before.hadProblems ? "no-new-problems" : "full";
  // An essential fault can hide a new one, and the whole cluster depends on the control plane.
  const isBrokenWorker = applied.wasBroken && before.hadProblems && !isControlPlane(before);
  return isBrokenWorker ? "no-new-problems" : "full";
}

/** What a node must satisfy after an upgrade or a plain reboot, besides running the right image. */
export type RebootVerification =
  | "full"
  /** Like `full`, but extension services may still be waiting for their config. */
  | "full-except-extensions"
  /** Nothing else can be checked outside a cluster. */
  | "image-only";

/**
 * Selects how an upgrade or a plain reboot is verified.
 *
 * @param next - What the run does to the node next. New extensions may need that config to start.
 */
export function selectRebootVerification(
  before: BeforeChange,
  next: "config-change" | "nothing",
): RebootVerification {
  if (!before.mayHaveJoined) return "image-only";
  return next === "config-change" ? "full-except-extensions" : "full";
}

/** The components that could not start. Undefined if they were not read, or gave no answer. */
type Failures = readonly Pick<ComponentFailure, "component">[] | undefined;

/** When the verification of a config gives up. */
export interface Patience {
  /** How long it waits beyond `phoebe:nodeTimeout`. */
  readonly extraSeconds: number;
  /** Whether a component's failure that was not known before ends it at once. */
  readonly failsFast: boolean;
}

/** The kubelet waits up to five minutes before it restarts a container that has crashed. */
const maxBackOffSeconds = 300;

/** Selects when the verification of a new config gives up. */
export function selectPatience(
  mode: ConfigMode,
  before: BeforeChange,
  knownFailures: Failures,
): Patience {
  // `knownFailures` misses a crash-looping pod that happened to be running when it was read. Unless
  // the node reboots, that pod's next crash must not be blamed on the new config.
  const mayBeCrashLooping =
    before.wasUnverified ||
    before.api !== "ready" ||
    (isControlPlane(before) && before.hadProblems);
  return {
    extraSeconds: mayBeCrashLooping || knownFailures?.length ? maxBackOffSeconds : 0,
    failsFast: knownFailures !== undefined && (mode === "reboot" || !mayBeCrashLooping),
  };
}

/** After a rollback, the components that the new config broke are still backing off. */
export const rollbackPatience: Patience = { extraSeconds: maxBackOffSeconds, failsFast: false };

// Rollback

/**
 * Selects whether a config that failed verification is rolled back. That needs evidence that the
 * previous config is the better one. A node that does not return from its reboot is never rolled
 * back, because it cannot be reached.
 */
export function selectRollbackRule(
  before: BeforeChange,
  knownFailures: Failures,
): "always" | "if-only-worse" | "never" {
  if (before.api === "down") return "never";
  return knownFailures?.length ? "if-only-worse" : "always";
}

/**
 * Whether a failed verification shows that the node itself is at fault. A condition that is Unknown
 * or about anything else only halts the rollout, because the previous config may be no better.
 */
export const blamesNode = (unmet: readonly Condition[], hostname: string) =>
  failing(unmet).some(({ subject }) => hostnameIn(subject) === hostname);

/** Whether a change to a failing node has broken another component, and has repaired none. */
export function isOnlyWorse(before: Failures, after: Failures): boolean {
  const namesOf = (failures: Failures) => new Set(failures?.map(({ component }) => component));
  const [old, current] = [namesOf(before), namesOf(after)];
  return current.size > old.size && [...old].every((component) => current.has(component));
}

/** Selects how the previous config is restored. A reboot passes the gates of the row `rollback`. */
export function selectRollback(
  mode: ConfigMode,
  configs: { readonly failed: string; readonly previous: string },
): "apply" | "stage-and-reboot" | "apply-then-reboot" {
  if (mode !== "reboot") return "apply";
  // At boot, Talos unlocks the STATE partition with the keys of the last active config, not the
  // staged one.
  const changed = changedOsSettings(configs.failed, configs.previous);
  return changed.includes(encryptionKeysIdOf("STATE")) ? "apply-then-reboot" : "stage-and-reboot";
}
