import { isSourceCheckout } from "../config/paths.ts";

/**
 * The shell commands of the steps. They are resource inputs, so they must not depend on where the
 * project is, or on where and in which version the package is installed. A step exits when its
 * parent does, so no shell may stay between it and the plugin.
 */
export const stepCommands = isSourceCheckout
  ? { node: "exec node rollout/run-step.ts", app: "exec node rollout/apps/main.ts" }
  : {
      node: `exec node --eval 'import("phoebe/node-step")'`,
      app: `exec node --eval 'import("phoebe/app-step")'`,
    };
