/** Reads the progress that a run has published, possibly from another computer. */
import { z } from "zod";
import type { KubernetesClient } from "../../clients/kubernetes/client.ts";
import { progressPhases } from "../model/events.ts";
import {
  type ProgressLease,
  progressAnnotation,
  progressPath,
  staleAfterSeconds,
} from "./publish.ts";
import { outcomes } from "./state.ts";

/** A string without control characters, so that cluster data cannot inject terminal escapes. */
const text = z.string().transform((value) => value.replace(/\p{Cc}+/gu, " "));

const progressSchema = z.object({
  outcome: z.enum(outcomes),
  /** The time spent in phases that have ended. */
  seconds: z.number(),
  activity: z
    .object({
      phase: z.enum(progressPhases),
      since: z.number(),
      waitingFor: z.object({ condition: text, reason: text, topic: text }).optional(),
    })
    .optional(),
});

const reportSchema = z.object({
  command: text,
  /** Who started the run, such as `ada@laptop`. */
  operator: text,
  state: z.enum(["running", "finished", "failed"]),
  startedAt: z.number(),
  updatedAt: z.number(),
  nodes: z.array(progressSchema.extend({ hostname: text })),
  cluster: progressSchema,
});

/** A run's published progress. Its timestamps come from the publishing computer's clock. */
export type Report = z.infer<typeof reportSchema>;

/** A report with its age. A `stale` run was killed, or is not reporting. */
export interface RolloutStatus extends Omit<Report, "state"> {
  readonly state: Report["state"] | "stale";
  readonly ageSeconds: number;
}

/**
 * The latest report. Undefined if there is none, or if it is malformed.
 *
 * @throws {ClientError} If the API does not answer.
 */
export async function readReport(api: KubernetesClient): Promise<Report | undefined> {
  const lease = await api.find<ProgressLease>(progressPath);
  try {
    return reportSchema.parse(JSON.parse(lease?.metadata.annotations?.[progressAnnotation] ?? ""));
  } catch {
    return undefined;
  }
}

/**
 * Adds a report's age, and marks a running rollout as `stale` if it has stopped reporting.
 *
 * @param renewedAt - When the reader saw the report change. Without it, the two computers' clocks
 *   have to agree, and a report from the future is stale too.
 */
export function rolloutStatusOf(
  report: Report,
  now: number,
  renewedAt = report.updatedAt,
): RolloutStatus {
  const ageSeconds = Math.abs(now - renewedAt);
  const isStale = report.state === "running" && ageSeconds >= staleAfterSeconds;
  return { ...report, state: isStale ? "stale" : report.state, ageSeconds };
}
