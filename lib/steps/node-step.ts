/**
 * The script that Pulumi's `Command` resources run for each step of a rollout. It reads a
 * `StepRequest` from standard input, and the approval (what the plan allows this step to do) from
 * the variable `RUN`. It logs to standard error, and prints its result as JSON. Pulumi passes that
 * result to the step's next run, in `PULUMI_COMMAND_STDOUT`.
 */

import { json } from "node:stream/consumers";
import type { Credentials } from "../clients/credentials.ts";
import { abortOnSignals, abortWhenOrphaned } from "../clients/system.ts";
import { applyStep } from "../rollout/apply.ts";
import { connect } from "../rollout/connect.ts";
import type { Context } from "../rollout/model/context.ts";
import type { ClusterSettings } from "../rollout/model/declared.ts";
import type { StepInput } from "../rollout/model/step.ts";
import { openSharedJournal } from "../rollout/progress/journal.ts";
import { withJournal } from "../rollout/progress/run.ts";
import { UserError } from "../util/errors.ts";
import { filterOutput, printJson } from "../util/output.ts";
import { projectRoot } from "../util/paths.ts";
import { registerSecrets } from "../util/redact.ts";
import { limitOutput } from "./output-limit.ts";

/** The JSON on a step's standard input. It holds secrets. */
export interface StepRequest {
  readonly cluster: ClusterSettings;
  readonly input: StepInput;
  /** For the Talos API. */
  readonly credentials: Credentials;
  /** What the step's output must not show. It may quote the errors of any node. */
  readonly secrets: readonly string[];
}

filterOutput();
// Ignore EPIPE: if Pulumi has exited, the abort signal below ends the step.
for (const stream of [process.stdout, process.stderr]) stream.on("error", () => {});
const signal = AbortSignal.any([abortOnSignals(), abortWhenOrphaned()]);
const parse = (text: string | undefined) => (text ? JSON.parse(text) : undefined);

try {
  const { cluster, input, credentials, secrets } = (await json(process.stdin)) as StepRequest;
  registerSecrets([...secrets, credentials.key]);
  const context = connect(cluster, { talos: credentials, signal, log: limitOutput(console.error) });
  const run = (stepContext: Context) =>
    applyStep(stepContext, input, parse(process.env.RUN), parse(process.env.PULUMI_COMMAND_STDOUT));
  // The log file and the progress events that all steps of this `pulumi up` share.
  const journal = openSharedJournal(projectRoot, cluster);
  const record = await (journal ? withJournal(context, journal, run) : run(context));
  printJson(record);
} catch (error) {
  const reason = signal.aborted ? signal.reason : error;
  if (!(reason instanceof UserError)) throw reason;
  console.error(reason.message);
  process.exitCode ||= 1;
}
// Requests to unreachable API servers may still be pending.
process.exit();
