/** Reads from Pulumi's state what a step did last, for previews that cannot reach the cluster. */

import * as pulumi from "@pulumi/pulumi";
import type { StepRecord } from "../../lib/rollout/model/step.ts";
import type { StepRequest } from "../../lib/steps/protocol.ts";
import { registerSecrets } from "../../lib/util/redact.ts";
import { awaitOutput } from "./await-output.ts";

/** A step's last successful run. */
export interface LastRun {
  readonly request: StepRequest;
  /** The step's output. Pulumi only reveals the output of a step that is going to run again. */
  readonly result?: StepRecord;
}

interface Streams {
  readonly stdin?: string;
  readonly stdout?: string;
}

/**
 * Returns hooks for a step, and a function to call once the step is registered. A program can only
 * read Pulumi's state through hooks, and the engine only calls them for a resource that it is going
 * to create or update. Any other step last ran with its current standard input.
 */
export function lastRunReader(stepName: string) {
  let stored: Streams | undefined;
  const store = async ({ oldInputs, oldOutputs }: pulumi.ResourceHookArgs) => {
    stored = await awaitOutput(
      pulumi.output({ stdin: oldInputs?.stdin, stdout: oldOutputs?.stdout }),
    );
  };
  return {
    hooks: pulumi.runtime.isDryRun()
      ? [new pulumi.ResourceHook(`${stepName}-last-run`, store, { onDryRun: true })]
      : [],
    read: (stdin: pulumi.Output<string>) => pulumi.secret(stored ?? { stdin }).apply(parseRun),
  };
}

function parseRun({ stdin, stdout }: Streams): LastRun | undefined {
  if (!stdin) return undefined;
  const request: StepRequest = JSON.parse(stdin);
  // The nodes may still have secrets that are no longer declared.
  registerSecrets(request.secrets);
  return { request, result: stdout ? JSON.parse(stdout) : undefined };
}
