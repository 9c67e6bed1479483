import { abortOnSignals } from "../lib/clients/system.ts";
import { connectStack } from "../lib/operations/plan-stack.ts";
import { takeSnapshot } from "../lib/rollout/gates/snapshot.ts";
import type { StackOptions } from "./command.ts";
import { openSelectedStack } from "./stack.ts";

/** `phoebe backup`: takes a verified etcd snapshot. Only its path goes to standard output. */
export async function backup(options: StackOptions): Promise<void> {
  const stack = await openSelectedStack(options.stack);
  const context = connectStack(stack, { signal: abortOnSignals() });
  // The label becomes part of the snapshot's file name.
  console.log(await takeSnapshot(context, "by-hand"));
}
