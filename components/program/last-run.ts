/** Reads from Pulumi's state what a step did last, for previews that cannot reach the cluster. */

import * as pulumi from "@pulumi/pulumi";
import type { RecordedStep } from "../../lib/rollout/plan/sources.ts";
import { fromState, requestFormat, resultFormat, settingsFormat } from "../../lib/steps/stored.ts";
import { registerSecrets } from "../../lib/util/redact.ts";
import { awaitOutput } from "./await-output.ts";

/** What Pulumi has stored of a step's last successful run. It is empty if the step is new. */
export interface LastRun {
  readonly stdin?: string;
  /** Pulumi only reveals the output of a step that is going to run again. */
  readonly stdout?: string;
  readonly environment?: { readonly RUN_SETTINGS?: string };
}

/**
 * Returns hooks for a step, and a function to call once the step is registered. A program can only
 * read Pulumi's state through hooks, and the engine only calls them for a resource that it is going
 * to create or update. Any other step last ran with its current standard input.
 */
export function lastRunReader(stepName: string) {
  let stored: LastRun | undefined;
  const store = async ({ oldInputs, oldOutputs }: pulumi.ResourceHookArgs) => {
    stored = await awaitOutput(
      pulumi.output({
        stdin: oldInputs?.stdin,
        stdout: oldOutputs?.stdout,
        environment: oldInputs?.environment,
      }),
    );
  };
  return {
    hooks: pulumi.runtime.isDryRun()
      ? [new pulumi.ResourceHook(`${stepName}-last-run`, store, { onDryRun: true })]
      : [],
    read: (stdin: pulumi.Output<string>): pulumi.Output<LastRun> =>
      pulumi.secret(stored ?? { stdin }),
  };
}

/**
 * Parses the last run of a step of the rollout. Undefined if the step is new.
 *
 * @throws {UserError} If its format is newer, or it is damaged.
 */
export function parseLastRun({ stdin, stdout, environment }: LastRun): RecordedStep | undefined {
  if (!stdin) return undefined;
  const { input, secrets } = fromState(requestFormat, stdin);
  // The nodes may still have secrets that are no longer declared.
  registerSecrets(secrets);
  // The step would fail to read its settings only when its turn comes, after other nodes' changes.
  if (environment?.RUN_SETTINGS) fromState(settingsFormat, environment.RUN_SETTINGS);
  return { input, record: stdout ? fromState(resultFormat, stdout) : undefined };
}
