import { isSourceCheckout } from "../config/paths.ts";

/**
 * The shell commands of the steps. They are resource inputs, so they must not depend on where the
 * project is, or on where and in which version the package is installed. A step exits when its
 * parent does, so no shell may stay between it and the plugin.
 */
export const stepCommands = isSourceCheckout
  ? {
      node: "exec node rollout/run-step.ts",
      app: "exec node rollout/apps/main.ts",
      schematic: "exec node rollout/submit-schematic.ts",
    }
  : {
      node: `exec node --eval 'import("phoebe/node-step")'`,
      app: `exec node --eval 'import("phoebe/app-step")'`,
      schematic: `exec node --eval 'import("phoebe/schematic-step")'`,
    };

/**
 * Returns the environment and options that every step has. A Command cannot read drift, so a new
 * run token makes it run, and the lack of one is ignored.
 *
 * @param token - Unique per run. Undefined if the step has no work.
 * @param idleInputs - Other inputs whose changes do not matter while it has no work.
 */
export function runOnToken(token: string | undefined, idleInputs: readonly string[] = []) {
  return {
    environment: { RUN: token ?? "", NODE_COMPILE_CACHE: "node_modules/.cache/node" },
    ignoreChanges: token ? [] : ["environment.RUN", ...idleInputs],
    additionalSecretOutputs: ["stdin", "stderr"],
  };
}
