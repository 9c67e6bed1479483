/** `phoebe reboot`: a rolling reboot, with the same gates as `pulumi up`. */
import { abortOnSignals } from "../lib/clients/system.ts";
import { connectStack } from "../lib/operations/plan-stack.ts";
import { rebootNodes, selectNodes } from "../lib/operations/reboot.ts";
import { declare } from "../lib/rollout/declare.ts";
import { withProgress } from "../lib/rollout/progress/run.ts";
import { openSelectedStack } from "./stack.ts";

/**
 * Reboots nodes one at a time, and shows the progress.
 *
 * @param requestedHostnames - If empty, all nodes that are not paused are rebooted.
 */
export async function reboot(
  requestedHostnames: string[],
  options: { stack?: string },
): Promise<undefined> {
  const stack = await openSelectedStack(options.stack, ["kubectl"]);
  const { nodes } = declare(stack);
  const selected = selectNodes(nodes, requestedHostnames);

  const commandFor = (hostnames: string[]) => ["phoebe reboot", ...hostnames].join(" ");
  await withProgress(
    connectStack(stack, { signal: abortOnSignals() }),
    {
      command: commandFor(requestedHostnames),
      resume: commandFor,
      stack: options.stack,
      cacheDir: stack.cacheDir,
      hostnames: selected.map(({ hostname }) => hostname),
    },
    (context) => rebootNodes(context, nodes, selected),
  );
}
