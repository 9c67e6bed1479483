import { randomUUID } from "node:crypto";
import { Command } from "@pulumi/command/local/command.js";
import * as pulumi from "@pulumi/pulumi";
import type { AppTask } from "../rollout/apps/step.ts";
import { stepCommands } from "./step-command.ts";

export interface AppStepArgs {
  /** What to add to the cluster if it is absent. */
  readonly task: AppTask;
  /** An administrator's kubeconfig. */
  readonly kubeconfig: pulumi.Input<string>;
  /** Whether something was observed to be absent. The step then runs even with unchanged inputs. */
  readonly hasWork: boolean;
}

/** Installs a release or creates objects if they are absent. Refresh and delete do nothing. */
export class AppStep extends Command {
  constructor(name: string, args: AppStepArgs, opts?: pulumi.CustomResourceOptions) {
    const { task, kubeconfig, hasWork } = args;
    super(
      name,
      {
        create: stepCommands.app,
        stdin: pulumi
          .secret(kubeconfig)
          .apply((text) => JSON.stringify({ kubeconfig: text, task })),
        environment: {
          RUN: hasWork ? randomUUID() : "",
          NODE_COMPILE_CACHE: "node_modules/.cache/node",
        },
        addPreviousOutputInEnv: false,
      },
      {
        ...opts,
        ignoreChanges: hasWork ? [] : ["environment.RUN"],
        additionalSecretOutputs: ["stdin", "stderr"],
      },
    );
  }
}
