import { randomUUID } from "node:crypto";
import { Command } from "@pulumi/command/local/command.js";
import * as pulumi from "@pulumi/pulumi";
import type { AppTask } from "../../lib/releases/step.ts";
import { omitUnsetProperties } from "../unset-properties.ts";
import { runTriggerOptions, stepCommands } from "./step-command.ts";

/** The arguments of {@link AppStep}. */
export interface AppStepArgs {
  /** What to add to the cluster if it is absent. */
  readonly task: AppTask;
  /** An administrator's kubeconfig. */
  readonly kubeconfig: pulumi.Input<string>;
  /**
   * Whether any of the task's releases or objects is missing from the cluster. Undefined if the
   * cluster could not be read.
   */
  readonly hasWork: boolean | undefined;
}

/**
 * A Pulumi `Command` that installs a release or creates objects if they are absent. Once they
 * exist, Pulumi shows no diff even if the task is edited. Refresh and delete do nothing.
 */
export class AppStep extends Command {
  constructor(name: string, args: AppStepArgs, opts?: pulumi.CustomResourceOptions) {
    // If the cluster could not be read, a preview shows no change, and `pulumi up` runs the
    // command, which checks for itself what is missing.
    const { task, kubeconfig, hasWork = !pulumi.runtime.isDryRun() } = args;
    // While nothing is missing, changes to all of these inputs are ignored. Ignoring only some
    // would let the others trigger a run with an outdated task.
    const inputs = ["create", "stdin", "environment"];
    const { environment, ...run } = runTriggerOptions(hasWork ? randomUUID() : undefined, inputs);
    const stdin = pulumi
      .secret(kubeconfig)
      .apply((text) => JSON.stringify({ kubeconfig: text, task }));
    super(
      name,
      { create: stepCommands.app, stdin, environment, addPreviousOutputInEnv: false },
      { ...opts, ...run, transformations: [omitUnsetProperties()] },
    );
  }
}
