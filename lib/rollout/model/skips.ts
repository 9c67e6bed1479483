/**
 * The entries of `PHOEBE_SKIP_GATES`. Each names one gate and one node, and ends by itself, because
 * a variable may stay exported long after the problem that it was set for.
 *
 *   drain:w1           While w1 needs a repair, or is being removed or restored.
 *   drain:w1@3f2a9c    While w1 is in that state: until it reboots or gets another config.
 *   drain:w1@always    Only in a lab, where storage and the user's checks can never be healthy.
 *
 * Nothing records that a skip was used, because skips must work without the Kubernetes API.
 */
import { createHash } from "node:crypto";
import { UserError } from "../../util/errors.ts";
import { docLink } from "../../util/paths.ts";
import { type Gate, skippableGates } from "./gate-table.ts";

/** One entry of `PHOEBE_SKIP_GATES`. */
export type Skip = `${Gate}:${string}`;

/** What decides which skips cover a change to a node. */
export interface SkipScope {
  readonly hostname: string;
  /** Whether the node is unhealthy, or the change removes or restores it. */
  readonly isRepair: boolean;
  /** From `stateIdOf`, as the node was when the change was planned. */
  readonly stateId?: string;
}

/** The scope for a node that is being removed, reset or restored, or whose repair is verified. */
export const repairScopeOf = ({ hostname }: { readonly hostname: string }): SkipScope => ({
  hostname,
  isRepair: true,
});

/** A short ID that changes with a node's config and with each boot. It reveals neither. */
export const stateIdOf = (activeConfig: string, bootId = "") =>
  createHash("sha256").update(`${bootId}\n${activeConfig}`).digest("hex").slice(0, 6);

/** Splits a skip into its parts. */
export function partsOf(skip: Skip): { gate: Gate; hostname: string; stateId?: string } {
  const [gate, hostname = "", stateId] = skip.split(/[:@]/);
  return { gate: gate as Gate, hostname, stateId };
}

/**
 * Validates the entries of `PHOEBE_SKIP_GATES`.
 *
 * @throws {UserError} Names each entry that lacks a node or a skippable gate.
 */
export function parseSkips(entries: readonly string[], { inLab }: { inLab: boolean }): Skip[] {
  const state = inLab ? "[0-9a-f]{6}|always" : "[0-9a-f]{6}";
  const pattern = new RegExp(`^(${skippableGates.join("|")}):[\\w.-]+(@(${state}))?$`);
  const invalid = entries.filter((entry) => !pattern.test(entry));
  if (invalid.length === 0) return entries as Skip[];
  throw new UserError(
    `PHOEBE_SKIP_GATES cannot skip ${invalid.join(", ")}. Each entry is a gate and a node, such ` +
      `as drain:w1. The gates are ${skippableGates.join(", ")}. See ` +
      `${docLink("guides/troubleshoot.md#skip-a-safety-check")}.`,
  );
}

/** Whether a skip applies to a change. */
export function covers(skip: Skip, scope: SkipScope): boolean {
  const { gate, hostname, stateId } = partsOf(skip);
  if (hostname !== scope.hostname || !skippableGates.includes(gate)) return false;
  return stateId ? [scope.stateId, "always"].includes(stateId) : scope.isRepair;
}

/** The gates that are skipped for a change. */
export const skippedGates = (skips: readonly Skip[], scope: SkipScope): Gate[] =>
  skips.filter((skip) => covers(skip, scope)).map((skip) => partsOf(skip).gate);

/** The entry that skips a gate for a change. */
export const skipFor = (gate: Gate, { hostname, isRepair, stateId }: SkipScope): Skip =>
  `${gate}:${hostname}${isRepair ? "" : `@${stateId}`}`;

/**
 * A sentence with the setting that also skips these gates for a change. It keeps the entries that
 * are already set, so that following it does not bring back an earlier failure.
 */
export function skipAdvice(
  skips: readonly Skip[],
  scope: SkipScope,
  gates: readonly Gate[],
): string {
  const kept = skips.filter(
    (skip) => partsOf(skip).hostname !== scope.hostname || covers(skip, scope),
  );
  const entries = new Set([...kept, ...gates.map((gate) => skipFor(gate, scope))]);
  const risk = gates.includes("etcd") ? ", which can stop the cluster" : "";
  return (
    `To go on without ${gates.length > 1 ? "these checks" : "this check"} for ${scope.hostname} ` +
    `only${risk}, set PHOEBE_SKIP_GATES=${[...entries].join(",")}`
  );
}
