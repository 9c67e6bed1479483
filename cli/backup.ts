import { abortOnSignals } from "../lib/clients/system.ts";
import { backUpEtcd } from "../lib/operations/backup.ts";
import { connectStack } from "../lib/operations/plan-stack.ts";
import { verifySnapshot } from "../lib/operations/restore/snapshot-file.ts";
import type { StackOptions } from "./command.ts";
import { assertNoLoneKubeconfig, openRestricted, type RestrictedOptions } from "./restricted.ts";
import { openSelectedStack } from "./stack.ts";

/** `phoebe backup`: takes a verified etcd snapshot. Only its path goes to standard output. */
export async function backup(options: StackOptions & RestrictedOptions): Promise<void> {
  const { stack, talosconfig, kubeconfig } = options;
  assertNoLoneKubeconfig(options);
  const context =
    talosconfig === undefined
      ? connectStack(await openSelectedStack(stack), { signal: abortOnSignals() })
      : (await openRestricted(stack, talosconfig, kubeconfig)).connect(abortOnSignals());
  console.log(await backUpEtcd(context, verifySnapshot));
}
