import type { OpenedStack, Stack } from "../config/load.ts";
import { declare } from "./declare.ts";
import type { Declared } from "./model/declared.ts";

/**
 * Like `declare`, for a stack without its secrets. Its machine configs have placeholders, so never
 * send them to a node, or compare them with a node's.
 *
 * @param id - Stands in for the cluster's ID, which is among the secrets.
 */
export function declareOffline(stack: Stack, id = ""): Declared {
  const opened = { ...stack, secretConfigs: stack.configs, bundle: { cluster: { id } } };
  const declared = declare(opened as OpenedStack);
  return { ...declared, cluster: { ...declared.cluster, id } };
}
