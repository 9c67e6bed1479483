/** Runs Pulumi for a rehearsal. */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { UserError } from "../../clients/errors.ts";
import type { Plan } from "../../rollout/plan-types.ts";
import { failOnCrashLoop } from "../control.ts";
import { type EngineResult, runEngine, summarizeEvents } from "../engine.ts";
import type { Revision } from "./revision.ts";
import { rehearsalFolder } from "./workspace.ts";

const planFile = join(rehearsalFolder, "plan.json");

/** Runs `pulumi preview` and returns the plan. @throws {UserError} If the change is refused. */
export async function preview(revision: Revision, signal: AbortSignal): Promise<Plan> {
  await runPulumi("preview", revision, signal);
  return JSON.parse(readFileSync(planFile, "utf8"));
}

/** Runs `pulumi up`. @throws {UserError} As soon as a step fails or a program is crash-looping. */
export function up(revision: Revision, interrupt: AbortSignal): Promise<EngineResult> {
  return failOnCrashLoop(rehearsalFolder, interrupt, (signal) => runPulumi("up", revision, signal));
}

async function runPulumi(
  operation: "preview" | "up",
  { project, stack }: Revision,
  signal: AbortSignal,
): Promise<EngineResult> {
  const firstError = new AbortController();
  const result = await runEngine(rehearsalFolder, stack, operation, {
    cwd: project,
    // Storage never heals in a lab. The plan says what a real run would wait for.
    env: { PHOEBE_SKIP_GATES: "storage", PHOEBE_PLAN_FILE: planFile },
    // Pulumi would wait for its other steps, and the rehearsal's state is discarded anyway.
    signal: AbortSignal.any([signal, firstError.signal]),
    onEvent(event) {
      if (summarizeEvents([event]).errors.length > 0) firstError.abort();
    },
  });
  signal.throwIfAborted();
  if (result.succeeded) return result;
  // The error of a step contains its whole output, which ends with the cause.
  const [error = ""] = result.errors;
  throw new UserError(error.replace(/^(error: )?(exit status \d+: running .*\n)?/, ""));
}
