import type { Input } from "@pulumi/pulumi";
import { isSourceCheckout } from "../../lib/util/paths.ts";

/**
 * The shell commands that the steps (Pulumi `Command` resources) run. They are resource inputs, so
 * they must not depend on the project's path, or on the package's path or version. They use `exec`
 * because a step exits when its parent process does, and that parent must be Pulumi's plugin rather
 * than a shell.
 */
export const stepCommands = isSourceCheckout
  ? {
      node: "exec node lib/steps/node-step.ts",
      app: "exec node lib/steps/app-step.ts",
      schematic: "exec node lib/steps/schematic-step.ts",
    }
  : {
      node: `exec node --eval 'import("phoebe/node-step")'`,
      app: `exec node --eval 'import("phoebe/app-step")'`,
      schematic: `exec node --eval 'import("phoebe/schematic-step")'`,
    };

/**
 * Returns the environment and resource options that control whether a step runs.
 *
 * A `Command` cannot detect drift: Pulumi only runs it when its inputs change. So a step that has
 * work gets a new token in the variable `RUN`. For a step without work, changes to `RUN` are
 * ignored, so that dropping the previous token does not run it.
 *
 * @param token - Unique per run. Undefined if the step has no work.
 * @param idleInputs - Other inputs whose changes do not matter while it has no work.
 */
export function runTriggerOptions(
  token: Input<string> | undefined,
  idleInputs: readonly string[] = [],
) {
  return {
    environment: { RUN: token ?? "", NODE_COMPILE_CACHE: "node_modules/.cache/node" },
    ignoreChanges: token ? [] : ["environment.RUN", ...idleInputs],
    additionalSecretOutputs: ["stdin", "stderr", "environment"],
  };
}
