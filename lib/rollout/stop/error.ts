/** The errors that carry a `Stop`, which describes why a run has ended early. */

import { UserError } from "../../util/errors.ts";
import type { StopCode } from "./catalog.ts";
import { remediesOf, type Stop } from "./stop.ts";
import { formatStop, headlineOf } from "./stop-text.ts";

/**
 * Ends a rollout or an operation, and is not retried. Code reads `stop`, and never the message. To
 * add facts or advice, throw a new error with a copy of `stop`.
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

/** A wait has timed out. */
export class TimeoutError extends StopError {}

/** Returns a stop's facts, each prefixed with the headline, so that another stop can list them. */
export function factsOf(stop: Stop): string[] {
  const { facts = [] } = stop;
  const headline = headlineOf(stop);
  if (facts.length === 0) return [headline];
  return facts.map((fact) => (headline ? `${headline}: ${fact}` : fact));
}

/** Combines stops into a single stop with this code, and with all of their facts and remedies. */
export const combineStops = (code: StopCode, stops: readonly Stop[]): Stop => ({
  code,
  facts: stops.flatMap((stop) => (stop.code === code ? (stop.facts ?? []) : factsOf(stop))),
  remedies: stops.flatMap(remediesOf),
});
