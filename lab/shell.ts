/** The shell scripts in a lab's `commands` folder. */
import { existsSync, mkdirSync } from "node:fs";
import { dirname, join } from "node:path";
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

/** Whether this process runs in the shell that `npm run lab -- shell` opens. */
export function isLabShell(): boolean {
  const file = process.env.PULUMI_OPTION_CONFIG_FILE;
  return Boolean(file && existsSync(syncScriptOf(dirname(file))));
}
