/** Runs Pulumi for a rehearsal, on a revision: the stack before or after the rehearsed change. */

import { readFileSync } from "node:fs";
import { join } from "node:path";
import { readAllowVariable } from "../../lib/config/overrides.ts";
import type { Plan } from "../../lib/rollout/model/plan.ts";
import { UserError } from "../../lib/util/errors.ts";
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

/** Runs `pulumi up`. @throws {UserError} At the first error, or a control plane crash loop. */
export function up(revision: Revision, interrupt: AbortSignal): Promise<EngineResult> {
  return failOnCrashLoop(rehearsalFolder, interrupt, (signal) => runPulumi("up", revision, signal));
}

async function runPulumi(
  operation: "preview" | "up",
  { project, stack }: Revision,
  signal: AbortSignal,
): Promise<EngineResult> {
  const firstError = new AbortController();
  // A skip for the real cluster does not fit the lab.
  const allowed = readAllowVariable(process.env).filter((name) => !name.startsWith("skip/"));
  const result = await runEngine(rehearsalFolder, stack, operation, {
    cwd: project,
    env: {
      PHOEBE_ALLOW: allowed.join(),
      PHOEBE_SAVE_PLAN: planFile,
      // A plan for the real cluster does not fit the lab.
      PHOEBE_PLAN: undefined,
      // Never run the user's own Pulumi program, which may create real machines.
      LAB_PROGRAM: undefined,
    },
    // Stop at the first error instead of letting other resources finish. The state is disposable.
    signal: AbortSignal.any([signal, firstError.signal]),
    onEvent(event) {
      if (summarizeEvents([event]).errors.length > 0) firstError.abort();
    },
  });
  signal.throwIfAborted();
  if (result.succeeded) return result;
  // A Command resource's error is a header line, which is dropped, and then the command's output.
  const [error = ""] = result.errors;
  const output = error.replace(/^(error: )?(exit status \d+: running .*\n)?/, "");
  // The run's own log is deleted with the rehearsal, so its path is left out.
  const summary =
    operation === "up" ? result.printed.filter((line) => !line.startsWith("Log: ")) : [];
  throw new UserError([output, ...summary].join("\n"));
}
