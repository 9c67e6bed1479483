import { spawn } from "node:child_process";
import { randomUUID } from "node:crypto";
import { closeSync, openSync, rmSync, writeSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { RetryableError, UserError } from "./errors.ts";
import { notInstalled } from "./tools.ts";

export interface ProgramOptions {
  /** What the program reads as /dev/stdin, /dev/fd/3, /dev/fd/4 and so on. */
  readonly inputs?: readonly string[];
  /** Seconds until it is killed. */
  readonly timeout?: number;
  readonly signal?: AbortSignal;
  /** Its whole environment. Defaults to that of this process. */
  readonly env?: NodeJS.ProcessEnv;
  /** Called with each line that it prints, as it goes. */
  readonly onLine?: (line: string) => void;
}

/** Why a program failed: the first line of what it printed on standard error, or how it ended. */
export class ProgramError extends RetryableError {}

/** Runs a program to its end and returns what it printed on standard output. */
export function runProgram(
  program: string,
  args: readonly string[],
  options: ProgramOptions = {},
): Promise<string> {
  const { inputs = [], timeout = 60, signal, onLine } = options;
  const [stdin = "ignore", ...files] = inputs.map(namelessFile);
  // Unlike the option `timeout` of spawn, this timer keeps no process alive when the program could not be started.
  const limit = AbortSignal.timeout(timeout * 1000);
  const ends = signal ? AbortSignal.any([signal, limit]) : limit;
  const child = spawn(program, args, {
    stdio: [stdin, "pipe", "pipe", ...files],
    env: options.env,
    killSignal: "SIGKILL",
    signal: ends,
  });
  for (const file of [stdin, ...files]) if (typeof file === "number") closeSync(file);
  const printed = { stdout: "", stderr: "" };
  for (const stream of ["stdout", "stderr"] as const) {
    let line = "";
    child[stream]?.setEncoding("utf8").on("data", (text: string) => {
      printed[stream] += text;
      if (!onLine) return;
      const lines = (line + text).split("\n");
      line = lines.pop() ?? "";
      for (const one of lines) onLine(one);
    });
  }
  return new Promise((resolve, reject) => {
    child.once("error", (error: NodeJS.ErrnoException) => {
      if (signal?.aborted) reject(signal.reason);
      else if (limit.aborted)
        reject(new ProgramError(`${program} ${args[0]} did not end within ${timeout} s`));
      else if (error.code === "ENOENT") reject(new UserError(notInstalled(program)));
      else reject(error);
    });
    child.once("close", (code) => {
      if (code === 0) return resolve(printed.stdout);
      const said = printed.stderr
        .split("\n")
        .filter((line) => line.trim() !== "" && !/^(WARNING|Warning|Flag --)/.test(line));
      const why = said
        .join(" ")
        .trim()
        .replace(/^error: ?/i, "");
      reject(new ProgramError(why || `${program} ${args[0]} ended with ${code}`));
    });
  });
}

/**
 * Opens a file without a name: nobody else can read it, and it ends with its last reader.
 * A pipe would not do, since Node's cannot be opened as /dev/stdin.
 */
function namelessFile(text: string): number {
  const path = join(tmpdir(), randomUUID());
  const file = openSync(path, "wx+", 0o600);
  rmSync(path); // it is still empty
  const bytes = Buffer.from(text);
  // By position: on macOS the reader goes on where the writer stood.
  for (let at = 0; at < bytes.length; ) at += writeSync(file, bytes, at, bytes.length - at, at);
  return file;
}

/** Does something to many items, to a few of them at a time. The results are in the order of the items. */
export async function inParallel<T, R>(
  items: readonly T[],
  lanes: number,
  run: (item: T) => Promise<R>,
): Promise<R[]> {
  const results: R[] = [];
  const queue = items.entries();
  const lane = async () => {
    for (const [index, item] of queue) results[index] = await run(item);
  };
  await Promise.all(Array.from({ length: lanes }, lane));
  return results;
}
