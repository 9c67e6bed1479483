/** The errors that carry a stop. */

import { UserError } from "../../util/errors.ts";
import type { StopCode } from "./catalog.ts";
import { nextStepsOf, type Stop } from "./stop.ts";
import { formatStop, headlineOf } from "./stop-text.ts";

/**
 * Ends a rollout or an operation, and is not retried. Code reads `stop`, and never the message. To
 * add to a stop, throw a new error.
 */
export class StopError extends UserError {
  readonly stop: Stop;

  constructor(stop: Stop) {
    super(formatStop(stop).join("\n"));
    // A declared node may have been passed with its config, which has secrets.
    const nodes = stop.nodes?.map(({ hostname, address }) => ({ hostname, address }));
    this.stop = { ...stop, nodes };
  }
}

/**
 * The cluster has changed since the action was planned, so the caller has to plan again. It is
 * thrown rather than returned, so that no action can overlook it and send its request.
 */
export class StalePlanError extends StopError {
  /** @param fact - What has changed. */
  constructor(fact: string) {
    super({ code: "stale", facts: [fact] });
  }
}

/** A wait has reached its limit. */
export class TimeoutError extends StopError {}

/** The facts of a stop, each with its headline, so that another stop can list them. */
export function factsOf(stop: Stop): string[] {
  const { facts = [] } = stop;
  const headline = headlineOf(stop);
  if (facts.length === 0) return [headline];
  return facts.map((fact) => (headline ? `${headline}: ${fact}` : fact));
}

/** Joins stops into one with this code, which has all of their facts and steps. */
export const combineStops = (code: StopCode, stops: readonly Stop[]): Stop => ({
  code,
  facts: stops.flatMap((stop) => (stop.code === code ? (stop.facts ?? []) : factsOf(stop))),
  steps: stops.flatMap(nextStepsOf),
});
