/** `phoebe remove-node`: takes a node out of the cluster that is no longer declared. */
import { abortOnSignals } from "../clients/system.ts";
import { UserError } from "../config/errors.ts";
import { removeNode } from "../rollout/actions/remove-node.ts";
import { connectStack } from "../rollout/plan-stack.ts";
import { openSelectedStack } from "./stack.ts";

export async function removeNodeCommand(
  hostname: string,
  {
    reset,
    lost,
    address,
    stack: named,
  }: { reset?: boolean; lost?: boolean; address?: string; stack?: string },
): Promise<number> {
  if (Boolean(reset) === Boolean(lost)) {
    throw new UserError(
      "Use --reset to wipe the machine, or --lost if it and its disk are permanently gone.",
    );
  }
  const stack = await openSelectedStack(named);
  if (stack.nodes.some((node) => node.hostname === hostname)) {
    throw new UserError(
      `${hostname} is declared. Take its entry out of the stack file first, and run pulumi up: it keeps running until you remove it.`,
    );
  }
  const context = await connectStack(stack, { signal: abortOnSignals() });
  const peers = stack.nodes.filter(({ paused }) => !paused);
  await removeNode(context, { hostname, how: reset ? "reset" : "lost", address, peers });
  return 0;
}
