/** `phoebe reboot`: a rolling reboot through the safety gates. */
import { abortOnSignals } from "../clients/system.ts";
import { rebootNodes, selectNodes } from "../rollout/actions/reboot.ts";
import { declare } from "../rollout/declare.ts";
import { connectStack } from "../rollout/plan-stack.ts";
import { withProgress } from "../rollout/progress/run.ts";
import { openSelectedStack } from "./stack.ts";

/**
 * Reboots nodes one at a time, and shows the progress.
 *
 * @param named - Hostnames. Without any, all nodes that are not paused are rebooted.
 */
export async function reboot(named: string[], options: { stack?: string }): Promise<undefined> {
  const stack = await openSelectedStack(options.stack, ["kubectl"]);
  const { nodes } = declare(stack);
  const selected = selectNodes(nodes, named);

  const commandFor = (hostnames: string[]) => ["phoebe reboot", ...hostnames].join(" ");
  await withProgress(
    connectStack(stack, { signal: abortOnSignals() }),
    {
      command: commandFor(named),
      resume: commandFor,
      stack: options.stack,
      cacheDir: stack.cacheDir,
      hostnames: selected.map(({ hostname }) => hostname),
    },
    (context) => rebootNodes(context, nodes, selected),
  );
}
