/** The shell scripts in a lab's `commands` folder. */
import { spawnSync } from "node:child_process";
import { existsSync, mkdirSync } from "node:fs";
import { dirname, join } from "node:path";
import { UserError } from "../lib/util/errors.ts";
import { writeAtomically } from "../lib/util/files.ts";

/** Quotes a word for a POSIX shell. */
export const quote = (word: string) => `'${word.replaceAll("'", `'\\''`)}'`;

/** Writes an executable script. It is replaced atomically, because a shell may be reading it. */
export function writeScript(path: string, lines: readonly string[]): void {
  mkdirSync(dirname(path), { recursive: true, mode: 0o700 });
  writeAtomically(path, ["#!/bin/sh", ...lines, ""].join("\n"), 0o755);
}

/** The script that updates the lab's copy of the stack file after the user has edited the stack. */
export const syncScriptOf = (folder: string) => join(folder, "commands/phoebe-lab-sync");

/** Brings a stack file up to date if it is a lab's copy. Any other file is left alone. */
export function syncLabStackFile(path: string): void {
  const script = syncScriptOf(dirname(path));
  if (!existsSync(script)) return;
  const { status } = spawnSync(script, { stdio: ["ignore", "ignore", "inherit"] });
  if (status !== 0) throw new UserError("The lab could not be updated to match the stack.");
}

/** Whether `phoebe lab env` has pointed this shell at a lab. */
export function isLabShell(): boolean {
  const file = process.env.PULUMI_OPTION_CONFIG_FILE;
  return Boolean(file && existsSync(syncScriptOf(dirname(file))));
}

/** The command that brings up a new stack, if this shell points at a lab. */
export function labUpCommand(stack: string): string | undefined {
  return isLabShell() ? `phoebe lab --stack ${stack}` : undefined;
}
