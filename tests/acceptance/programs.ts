/** Runs external programs, and waits for conditions, until the user interrupts the test. */
import { appendFileSync } from "node:fs";
import { abortOnSignals, systemClock } from "../../lib/clients/system.ts";
import { waitFor } from "../../lib/rollout/model/wait.ts";
import { UserError } from "../../lib/util/errors.ts";
import { runTool } from "../support/programs.ts";

/** Aborts on Ctrl-C. */
export const signal = abortOnSignals();

/** Retries `check` while it throws a `RetryableError`. `condition` completes "waiting for …". */
export function retry<T>(condition: string, seconds: number, check: () => Promise<T>): Promise<T> {
  const cluster = { nodeTimeoutSeconds: seconds };
  const context = { clock: systemClock, report: () => {}, log: console.error, signal, cluster };
  return waitFor(context, condition, check);
}

/** Runs kubectl and returns its output. */
export const kubectl = (...args: string[]) => runTool("kubectl", args, { signal });

/** Runs talosctl against one machine and returns its output. */
export const talosctl = (address: string, ...args: string[]) =>
  runTool("talosctl", [...args, "--nodes", address, "--endpoints", address], { signal });

/**
 * Runs a program, appends its output to a file and prints its progress every minute.
 *
 * @returns Its duration, formatted for display.
 * @throws {UserError} With the end of its output, if it fails.
 */
export async function runLogged(
  logFile: string,
  program: string,
  args: readonly string[],
): Promise<string> {
  const start = Date.now();
  const lines: string[] = [];
  const onLine = (line: string) => {
    lines.push(line);
    appendFileSync(logFile, `${line}\n`);
  };
  appendFileSync(logFile, `\n${new Date(start).toISOString()} ${program} ${args.join(" ")}\n`);

  const timer = setInterval(() => console.log(formatProgress(lines)), 60_000);
  try {
    // Do not pass the abort signal, which would kill the program. The program gets Ctrl-C from the
    // terminal, and exits cleanly.
    await runTool(program, args, { timeout: 86_400, onLine });
  } catch (error) {
    signal.throwIfAborted();
    throw new UserError(formatFailure(lines) || String(error));
  } finally {
    clearInterval(timer);
  }
  signal.throwIfAborted();
  return formatElapsed(start);
}

/** Shortens Pulumi's last line like " +  command:local:Command bootstrap creating (14s) …". */
function formatProgress(lines: readonly string[]): string {
  const latest = lines.findLast((line) => /^\W+\w+:\S+ /.test(line)) ?? "";
  const activity = latest.replace(/^\W+\S+ /, "").replace(/\[diff: .*?\];? ?/, "");
  return `  ${new Date().toTimeString().slice(0, 5)} ${activity}`.slice(0, 100);
}

/** Returns the end of Pulumi's diagnostics, or of the whole output if it has none. */
function formatFailure(lines: readonly string[]): string {
  const start = lines.indexOf("Diagnostics:") + 1;
  return lines
    .slice(start, start ? lines.indexOf("Resources:", start) : undefined)
    .filter((line) => line.trim() && !/^\s*waiting for /.test(line))
    .slice(-30)
    .join("\n");
}

/** Formats the time since a value of `Date.now()`, such as "2 min 5 s". */
export function formatElapsed(start: number): string {
  const seconds = Math.round((Date.now() - start) / 1000);
  return seconds < 60 ? `${seconds} s` : `${Math.floor(seconds / 60)} min ${seconds % 60} s`;
}
