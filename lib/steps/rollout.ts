import { applyStep } from "../rollout/apply.ts";
import { connect } from "../rollout/connect.ts";
import type { Context } from "../rollout/model/context.ts";
import type { StepInput, StepRecord } from "../rollout/model/step.ts";
import type { Journal } from "../rollout/progress/journal.ts";
import { withJournal } from "../rollout/progress/run.ts";
import { StopError } from "../rollout/stop/error.ts";
import { UserError } from "../util/errors.ts";
import { registerSecrets } from "../util/redact.ts";
import { toStored } from "../util/stored.ts";
import type { RolloutRequest, StepHost } from "./protocol.ts";
import { fromState, requestFormat, resultFormat, settingsFormat } from "./stored.ts";

/** Runs one step of the rollout against the real cluster. */
export async function runRolloutStep(
  request: RolloutRequest,
  { signal, log, journal, token, settings, lastResult }: StepHost,
): Promise<StepRecord> {
  const { cluster, input, credentials } = fromState(requestFormat, request);
  registerSecrets([credentials.key]);
  const previous = lastResult === undefined ? undefined : fromState(resultFormat, lastResult);
  const context = connect(
    { ...cluster, ...fromState(settingsFormat, settings) },
    { talos: credentials, signal, log },
  );
  try {
    const record = await applyStep(
      journal ? withoutOutput(context, journal, input) : context,
      input,
      // An approval needs no format, because it is only used by the run that has made it.
      token && JSON.parse(token),
      previous,
    );
    return toStored(resultFormat, record);
  } catch (error) {
    // The program prints the stop from the journal, at the end of the run.
    if (!journal || !(error instanceof StopError)) throw error;
    throw new UserError("Stopped. The run's summary says why, and what to do next.");
  }
}

/**
 * Returns a context that logs to the journal instead of printing. The program displays the lines,
 * because Pulumi would repeat all of a failed step's output in its error, next to the summary.
 */
function withoutOutput(context: Context, journal: Journal, input: StepInput): Context {
  const hostname = "node" in input ? input.node.hostname : undefined;
  const log = (line: string) =>
    journal.record({ type: "logged", hostname, line, at: context.clock.now() });
  return withJournal({ ...context, log }, journal);
}
