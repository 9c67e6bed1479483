import { abortOnSignals } from "../lib/clients/system.ts";
import { backUpEtcd } from "../lib/operations/backup.ts";
import { connectStack } from "../lib/operations/plan-stack.ts";
import { verifySnapshot } from "../lib/operations/restore/snapshot-file.ts";
import type { StackOptions } from "./command.ts";
import { openSelectedStack } from "./stack.ts";

/** `phoebe backup`: takes a verified etcd snapshot. Only its path goes to standard output. */
export async function backup(options: StackOptions): Promise<void> {
  const stack = await openSelectedStack(options.stack);
  const context = connectStack(stack, { signal: abortOnSignals() });
  console.log(await backUpEtcd(context, verifySnapshot));
}
