/** Selects the stack that a command works on, without loading it. */
import { relative, resolve } from "node:path";
import { argv } from "../lib/clients/arguments.ts";
import { findTool, type ToolName } from "../lib/clients/tools.ts";
import { checkTools } from "../lib/config/check-tools.ts";
import { runPulumi, type StackRef } from "../lib/config/resolve-settings.ts";
import { stackFiles } from "../lib/config/settings.ts";
import { UserError } from "../lib/util/errors.ts";
import { adviceWithoutStack, projectRoot } from "../lib/util/paths.ts";

const stackNamed = (name: string): StackRef => ({
  name,
  file: `Pulumi.${name.split("/").at(-1)}.yaml`,
});

/** Returns the named stack, or else all stacks of the project. */
export function namedOrAllStacks(name: string | undefined): StackRef[] {
  const names = name === undefined ? [...stackFiles(projectRoot).keys()] : [name];
  if (names.length > 0) return names.map(stackNamed);
  throw new UserError(`There is no stack in ${projectRoot}. ${adviceWithoutStack(projectRoot)}`);
}

/**
 * Returns the name of the stack that `pulumi up` would use. If Pulumi has selected none, that is
 * the project's only stack.
 *
 * @param tools - Other required tools. If Pulumi is missing, one error lists all missing tools.
 */
export async function selectedStack(tools: readonly ToolName[] = []): Promise<string> {
  const fromEnvironment = stackInEnvironment();
  if (fromEnvironment) return fromEnvironment;

  const names = namedOrAllStacks(undefined).map(({ name }) => name);
  try {
    await requirePulumi(tools);
    return (await runPulumi(projectRoot, argv`stack --show-name`)).trim();
  } catch (error) {
    if (!(error instanceof UserError)) throw error;
    if (names.length === 1) return names[0] as string;
    throw new UserError(
      `No stack is selected. Add --stack with one of: ${names.join(", ")}.\n${error.message}`,
    );
  }
}

/** Returns the stack that a variable selects, as Pulumi reads it. */
export const stackInEnvironment = () =>
  process.env.PULUMI_OPTION_STACK || process.env.PULUMI_STACK || undefined;

/** Reports all missing tools at once, if Pulumi is among them. */
export async function requirePulumi(tools: readonly ToolName[]): Promise<void> {
  if (!findTool("pulumi")) await checkTools(["pulumi", "talosctl", ...tools]);
}

/**
 * Returns a stack's name and file. Like Pulumi, it honours `PULUMI_OPTION_CONFIG_FILE`, so that a
 * command works on the same cluster as `pulumi up` in this shell.
 */
export function locateStack(name: string): StackRef {
  const { PULUMI_OPTION_STACK: selected, PULUMI_OPTION_CONFIG_FILE: file } = process.env;
  if (!file) return stackNamed(name);
  // Refuse another stack: Pulumi would still read this file, while that stack's own file may
  // describe another cluster.
  if (selected && stackNamed(selected).file !== stackNamed(name).file) {
    throw new UserError(
      `This shell uses the stack ${selected} (PULUMI_OPTION_CONFIG_FILE). ` +
        `To use ${name}, open another shell.`,
    );
  }
  return { name, file: relative(projectRoot, resolve(projectRoot, file)) };
}
