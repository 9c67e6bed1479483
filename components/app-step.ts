import { randomUUID } from "node:crypto";
import { Command } from "@pulumi/command/local/command.js";
import * as pulumi from "@pulumi/pulumi";
import type { AppTask } from "../rollout/apps/step.ts";
import { runOnToken, stepCommands } from "./step-command.ts";

/** The arguments of {@link AppStep}. */
export interface AppStepArgs {
  /** What to add to the cluster if it is absent. */
  readonly task: AppTask;
  /** An administrator's kubeconfig. */
  readonly kubeconfig: pulumi.Input<string>;
  /** Whether something was observed to be absent. Undefined if the cluster could not be read. */
  readonly hasWork: boolean | undefined;
}

/**
 * Installs a release or creates objects if they are absent. Once they exist, a changed task is not
 * a change. Refresh and delete do nothing.
 */
export class AppStep extends Command {
  constructor(name: string, args: AppStepArgs, opts?: pulumi.CustomResourceOptions) {
    // Without an observation, a preview shows no change, and an update lets the step check.
    const { task, kubeconfig, hasWork = !pulumi.runtime.isDryRun() } = args;
    // All inputs are ignored together, so that the step never runs with an outdated task.
    const inputs = ["create", "stdin", "environment"];
    const { environment, ...run } = runOnToken(hasWork ? randomUUID() : undefined, inputs);
    const stdin = pulumi
      .secret(kubeconfig)
      .apply((text) => JSON.stringify({ kubeconfig: text, task }));
    super(
      name,
      { create: stepCommands.app, stdin, environment, addPreviousOutputInEnv: false },
      { ...opts, ...run },
    );
  }
}
