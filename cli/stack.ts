/** Loads the stack that a command works on. */
import type { ToolName } from "../lib/clients/tools.ts";
import { checkTools, toolsToLoadStack } from "../lib/config/check-tools.ts";
import { parseCluster } from "../lib/config/cluster.ts";
import { usesProgram } from "../lib/config/from-program.ts";
import { type OpenedStack, openStack, readStack, type Stack } from "../lib/config/load.ts";
import { declaredTalosVersions } from "../lib/config/node-versions.ts";
import {
  needsPulumi,
  readSettingsOffline,
  resolveSettings,
  type StackRef,
} from "../lib/config/resolve-settings.ts";
import { readStackConfig } from "../lib/config/settings.ts";
import { UserError } from "../lib/util/errors.ts";
import { projectRoot } from "../lib/util/paths.ts";
import { locateStack, requirePulumi, selectedStack } from "./select-stack.ts";

/**
 * Loads a stack with its secrets, as `pulumi up` would, but without fetching charts.
 *
 * @param name - The value of `--stack`. Defaults to the selected stack.
 * @param tools - What the command runs besides talosctl, such as kubectl to drain a node.
 * @throws {UserError} If a tool is missing, a file is invalid or a secret cannot be read.
 */
export async function openSelectedStack(
  name: string | undefined,
  tools: readonly ToolName[] = [],
): Promise<OpenedStack> {
  const stack = locateStack(name ?? (await selectedStack(tools)));
  const config = readStackConfig(projectRoot, stack.file);
  if (needsPulumi(config) || usesProgram(config.settings)) await requirePulumi(tools);
  const { settings } = await resolveSettings(stack);

  const cluster = parseCluster(settings);
  await checkTools(
    [...toolsToLoadStack(projectRoot, cluster), ...tools],
    declaredTalosVersions(cluster).at(-1),
  );
  const declared = await readStack(projectRoot, stack.file, settings);
  return await openStack(projectRoot, declared, { charts: false });
}

/** A validated stack. */
interface OfflineStack {
  readonly stack: Stack;
  /** Set if placeholders stand in for values that only Pulumi can read. */
  readonly warning: string | undefined;
}

/**
 * Loads a stack without its Talos secrets bundle. It uses no credentials, and does not run Pulumi.
 *
 * @throws {UncheckedError} If its Talos is newer than talosctl, and nothing else is wrong.
 */
export async function readStackOffline(ref: StackRef): Promise<OfflineStack> {
  const { settings, warning } = readSettingsOffline(ref.file);
  try {
    return { stack: await readStack(projectRoot, ref.file, settings), warning };
  } catch (error) {
    if (error instanceof UserError && warning) error.message = `${warning}\n${error.message}`;
    throw error;
  }
}
