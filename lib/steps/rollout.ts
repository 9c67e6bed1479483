import { applyStep } from "../rollout/apply.ts";
import { connect } from "../rollout/connect.ts";
import type { StepRecord } from "../rollout/model/step.ts";
import { withJournal } from "../rollout/progress/run.ts";
import { registerSecrets } from "../util/redact.ts";
import type { RolloutRequest, StepHost } from "./protocol.ts";

/** Runs one step of the rollout against the real cluster. */
export function runRolloutStep(
  { cluster, input, credentials }: RolloutRequest,
  { signal, log, journal, token, settings, lastResult }: StepHost,
): Promise<StepRecord> {
  registerSecrets([credentials.key]);
  const context = connect(
    { ...cluster, ...JSON.parse(settings) },
    { talos: credentials, signal, log },
  );
  return applyStep(
    journal ? withJournal(context, journal) : context,
    input,
    token && JSON.parse(token),
    lastResult && JSON.parse(lastResult),
  );
}
