/**
 * Keeps two stacks from having the same keys in their configs. Comparing the stack files cannot
 * detect shared keys, because `pulumi stack init --copy-config-from` re-encrypts each secret.
 */

import * as pulumi from "@pulumi/pulumi";
import type { OpenedStack } from "../../lib/config/load.ts";
import type { PulumiState } from "../../lib/config/pulumi-state.ts";
import { isInConfig, listStacksWithBundle } from "../../lib/config/secrets/bundle.ts";
import { UserError } from "../../lib/util/errors.ts";
import { projectRoot } from "../../lib/util/paths.ts";
import { valueAt } from "../../lib/util/values.ts";
import { readOwnState, readStackState } from "./state.ts";

/**
 * Checks, before a stack first uses the keys in its config, that no other stack's state has their
 * cluster ID. A stack that is not in this backend cannot be compared.
 *
 * @throws {UserError} Names the other stack.
 */
export async function assertKeysUnused({
  secrets,
  bundle,
}: Pick<OpenedStack, "secrets" | "bundle">): Promise<void> {
  const hasCluster = (state: PulumiState | UserError) =>
    !(state instanceof UserError) &&
    state.resources.some(
      ({ type, urn, inputs }) =>
        type === "pulumi:providers:kubernetes" &&
        urn.includes("phoebe:index:TalosCluster$") &&
        valueAt(inputs, "clusterIdentifier") === bundle.cluster.id,
    );
  if (!isInConfig(secrets) || hasCluster(await readOwnState())) return;

  for (const other of listStacksWithBundle(projectRoot)) {
    if (other === pulumi.getStack() || !hasCluster(await readStackState(other))) continue;
    throw new UserError(
      `phoebe:secrets.bundle has the keys of the stack ${other}, so the two clusters would join ` +
        "each other. For a new cluster, run talosctl gen secrets -o <file>, and then:\n" +
        `  pulumi config set --stack ${pulumi.getStack()} --secret --path phoebe:secrets.bundle ` +
        "< <file>",
    );
  }
}
