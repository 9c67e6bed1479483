/**
 * Why a rollout or an operation has stopped, as plain data. stop-text.ts puts a stop into words.
 *
 * `nextStepsOf` enforces three rules:
 *
 * 1. Steps are ordered by their risk, so a bypass is last.
 * 2. A bypass is never the only step. Its text states its risk.
 * 3. A stop whose cause makes progress, or can end by itself, begins with running again.
 */

import { abbreviate } from "../../util/strings.ts";
import { catalog, type StopCode, type StopKind } from "./catalog.ts";
import { isBypass, type NextStep, orderSteps } from "./next-step.ts";

/** A node that a stop is about. */
export interface StopNode {
  readonly hostname: string;
  readonly address?: string;
}

/** What a rollout has done to a node. */
export interface NodeChanged {
  readonly hostname: string;
  readonly kind: "talos" | "kubernetes" | "config" | "reboot";
}

/** A stop. It holds no secrets, and is written to the run's journal as JSON. */
export interface Stop {
  readonly code: StopCode;
  readonly nodes?: readonly StopNode[];
  /** What the catalog's headline is about besides the nodes, such as a version. */
  readonly about?: string;
  /** For a wait that has timed out. `what` completes "waiting for …". */
  readonly waited?: { readonly what: string; readonly seconds: number };
  /** What was observed, with the most telling fact first. A fact holds no advice. */
  readonly facts?: readonly string[];
  /** The steps besides those that the catalog has for the code. */
  readonly steps?: readonly NextStep[];
  /** Whether the cause was making progress, or can end by itself. */
  readonly mayClear?: boolean;
  /** What the rollout has changed, also in earlier runs. */
  readonly changed?: readonly NodeChanged[];
}

/** Looks a stop up in the catalog. */
export function kindOf({ code, nodes = [], about = "" }: Stop): StopKind {
  const node = nodes.map(({ hostname, address }) =>
    address ? `${hostname} (${address})` : hostname,
  );
  return catalog[code]({
    node: abbreviate(node),
    hostnames: nodes.map(({ hostname }) => hostname),
    about,
  });
}

/** Lists what the user can do, the safest step first. */
export function nextStepsOf(stop: Stop): NextStep[] {
  const steps = [...kindOf(stop).steps, ...(stop.steps ?? [])];
  if (stop.mayClear) steps.unshift({ action: "wait" });
  if (steps.every(isBypass))
    steps.push({ action: "repair", instruction: "Repair what is quoted above." });
  return orderSteps(steps);
}

/** Returns a stop with further steps. */
export const withSteps = (stop: Stop, steps: readonly NextStep[]): Stop => ({
  ...stop,
  steps: [...(stop.steps ?? []), ...steps],
});
