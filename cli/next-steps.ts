/** What `phoebe init` and `phoebe import` tell the user to do next. */
import { hasBackend } from "../lib/setup/project.ts";

/** Returns the commands that bring up a stack, whether or not Pulumi has it yet. */
export function firstRunCommands(root: string, stack: string): string[] {
  // `pulumi up --stack` can create a stack, but does not select it. Later advice, which is a plain
  // `pulumi up`, would then open a menu or go to another stack.
  const up = [`pulumi stack select --create ${stack}`, "pulumi up"];
  return hasBackend(root) ? up : ["pulumi login --local", ...up];
}

/** Formats commands for the user to run, one per line. */
export const formatNextSteps = (commands: readonly string[]) =>
  `Next: ${commands.join("\n      ")}`;

/** Says that a file of keys exists only on this computer. */
export const formatBackupStep = (file: string) =>
  `Back up ${file}: it holds the cluster's keys, and git ignores it.`;

/** Breaks a line between words at 100 columns, and indents the rest. */
export function wrap(line: string): string {
  const indent = "      ";
  const end = line.lastIndexOf(" ", 100);
  if (line.length <= 100 || end < indent.length) return line;
  return `${line.slice(0, end)}\n${wrap(indent + line.slice(end + 1))}`;
}
