/** Connects to a cluster with a user's talosconfig and kubeconfig, instead of its secrets. */

import {
  assertUsable,
  readKubeconfigFile,
  readTalosconfigFile,
} from "../lib/clients/client-configs.ts";
import { checkTools } from "../lib/config/check-tools.ts";
import { readStack } from "../lib/config/load.ts";
import { resolveSettings } from "../lib/config/resolve-settings.ts";
import { connect } from "../lib/rollout/connect.ts";
import { declareOffline } from "../lib/rollout/declare-offline.ts";
import { keylessIdOf } from "../lib/rollout/snapshot-store.ts";
import { UserError } from "../lib/util/errors.ts";
import { projectRoot } from "../lib/util/paths.ts";
import { locateStack, selectedStack } from "./select-stack.ts";

/** The options with which a command works without the cluster's secrets. */
export interface RestrictedOptions {
  readonly talosconfig?: string;
  readonly kubeconfig?: string;
}

/** @throws {UserError} If a kubeconfig would be ignored. */
export function assertNoLoneKubeconfig({ talosconfig, kubeconfig }: RestrictedOptions): void {
  if (talosconfig === undefined && kubeconfig !== undefined)
    throw new UserError("--kubeconfig needs --talosconfig <file>.");
}

/**
 * Loads a stack without its secrets.
 *
 * @throws {UserError} If the stack or one of the two files is invalid.
 */
export async function openRestricted(
  name: string | undefined,
  talosconfig: string,
  kubeconfig?: string,
) {
  const talos = assertUsable(talosconfig, readTalosconfigFile(talosconfig));
  const kubernetes = kubeconfig === undefined ? undefined : readKubeconfigFile(kubeconfig);
  const ref = locateStack(name ?? (await selectedStack()));
  await checkTools(["talosctl"]);
  const stack = await readStack(projectRoot, ref.file, (await resolveSettings(ref)).settings);
  const declared = declareOffline(stack, keylessIdOf(talos));
  return {
    stack,
    declared,
    talos,
    connect: (signal?: AbortSignal) => connect(declared.cluster, { talos, kubernetes, signal }),
  };
}
