/** `phoebe reset`: wipes every node, and removes the cluster from Pulumi's state. */
import { abortOnSignals } from "../lib/clients/system.ts";
import { connectStack } from "../lib/operations/plan-stack.ts";
import { planReset, resetCluster } from "../lib/operations/reset.ts";
import { declare } from "../lib/rollout/declare.ts";
import { withProgress } from "../lib/rollout/progress/run.ts";
import { findClusterInState } from "./cluster-state.ts";
import { printWipePlan, promptForConsent, type WipeOptions } from "./consent.ts";
import { openSelectedStack, selectedStack } from "./stack.ts";

/** Destroys the cluster. It reads the state first, so a backend failure erases nothing. */
export async function reset(options: WipeOptions): Promise<undefined> {
  // Resolve the name once: the user could select another stack while the nodes are being wiped.
  const stackName = options.stack ?? (await selectedStack());
  const stack = await openSelectedStack(stackName, ["pulumi"]);
  const { nodes } = declare(stack);
  if (options.dryRun)
    return printWipePlan(stack.clusterName, (await planReset(connectStack(stack), nodes)).plan);

  const clusterInState = await findClusterInState(stackName);
  const consequences = [
    "This destroys the cluster.",
    "It is removed from Pulumi's state, so the next pulumi up creates an empty one.",
    ...clusterInState.dependents.map((name) => `${name} depends on it, and also leaves the state.`),
  ];
  const askConsent = promptForConsent(stack.clusterName, consequences, options);

  await withProgress(
    connectStack(stack, { signal: abortOnSignals() }),
    {
      command: "phoebe reset",
      stack: options.stack,
      cacheDir: stack.cacheDir,
      hostnames: nodes.map(({ hostname }) => hostname),
    },
    (context) => resetCluster(context, { nodes, askConsent, forgetCluster: clusterInState.forget }),
  );
  console.log("All nodes are in maintenance mode. To create a new cluster, run pulumi up.");
}
