import { type ChildProcess, spawn } from "node:child_process";
import { randomUUID } from "node:crypto";
import { closeSync, openSync, rmSync, writeSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import type { Readable } from "node:stream";
import { RetryableError, UserError } from "../util/errors.ts";
import type { Arguments } from "./arguments.ts";
import { withNamedPipe } from "./named-pipe.ts";
import { ignoresHangup } from "./system.ts";
import { notInstalled } from "./tools.ts";

/** The options of `runProgram`. */
export interface ProgramOptions {
  /** What the program reads as /dev/stdin, /dev/fd/3, /dev/fd/4 and so on. They may be secret. */
  readonly inputs?: readonly string[];
  /** Whether the program may open /dev/fd/3 more than once, as `talosctl upgrade` does. */
  readonly reopensInput?: boolean;
  /** Seconds until the program is killed. The default is 60. */
  readonly timeout?: number;
  readonly signal?: AbortSignal;
  /** The program's environment. Defaults to that of this process. */
  readonly env?: NodeJS.ProcessEnv;
  /** Called with each line of standard output and standard error. */
  readonly onLine?: (line: string) => void;
}

/** A program failed or timed out. The message is its standard error, on one line. */
export class ProgramError extends RetryableError {}

/** A program was killed, because it had not ended in time. */
export class ProgramTimeoutError extends ProgramError {}

/**
 * Environment variables that make Go programs collect garbage less often. By default, talosctl
 * spends a quarter of a short call on garbage collection.
 */
export const goRuntimeSettings = { GOGC: "800", GOMEMLIMIT: "512MiB" };

/**
 * Runs a program and returns its standard output.
 *
 * @param args - From `argv`, which keeps input from becoming an option.
 * @throws {ProgramError} If it fails or times out.
 * @throws {UserError} If it is not installed.
 */
export function runProgram(
  program: string,
  args: Arguments,
  options: ProgramOptions = {},
): Promise<string> {
  const input = options.inputs?.[1];
  if (process.platform === "linux" || !options.reopensInput || input === undefined)
    return run(program, args, options);

  // On macOS, opening /dev/fd/3 duplicates the descriptor, so a second reader starts at the end.
  return withNamedPipe(input, (path) => {
    const redirected = args.map((arg) => arg.replace(/(?<=^|=)\/dev\/fd\/3$/, () => path));
    return run(program, redirected, options);
  });
}

function run(program: string, args: readonly string[], options: ProgramOptions): Promise<string> {
  const { timeout = 60, signal, onLine } = options;
  // The `timeout` option of spawn would keep this process alive after a failed start.
  const deadline = AbortSignal.timeout(timeout * 1000);
  const child = start(program, args, {
    ...options,
    signal: signal ? AbortSignal.any([signal, deadline]) : deadline,
    // A shell sends its hangup to the whole process group. Outside it, only `signal` passes on Ctrl-C.
    detached: signal !== undefined && ignoresHangup(),
  });
  const stdout = collect(child.stdout, onLine);
  const stderr = collect(child.stderr, onLine);

  const command = `${program} ${args[0]}`;
  return new Promise((resolve, reject) => {
    child.once("error", (error: NodeJS.ErrnoException) => {
      if (signal?.aborted) reject(signal.reason);
      else if (deadline.aborted)
        reject(new ProgramTimeoutError(`${command} timed out after ${timeout} s`));
      else reject(error.code === "ENOENT" ? new UserError(notInstalled(program)) : error);
    });
    child.once("close", (code, killedBy) => {
      if (code === 0) resolve(stdout.text);
      else
        reject(
          new ProgramError(reasonIn(stderr.text) || `${command} exited with ${code ?? killedBy}`),
        );
    });
  });
}

function start(
  program: string,
  args: readonly string[],
  options: ProgramOptions & { readonly detached: boolean },
): ChildProcess {
  const { inputs = [], env = process.env, signal, detached } = options;
  const descriptors = inputs.map(openUnlinkedFile);
  const [stdin = "ignore", ...extra] = descriptors;
  const child = spawn(program, args, {
    stdio: [stdin, "pipe", "pipe", ...extra],
    env: { ...goRuntimeSettings, ...env },
    killSignal: "SIGKILL",
    detached,
    signal,
  });
  for (const descriptor of descriptors) closeSync(descriptor);
  return child;
}

/** Returns an object whose `text` grows as the stream is read. */
function collect(stream: Readable | null, onLine: ProgramOptions["onLine"]): { text: string } {
  const output = { text: "" };
  let partialLine = "";
  stream?.setEncoding("utf8").on("data", (chunk: string) => {
    output.text += chunk;
    if (!onLine) return;
    const lines = (partialLine + chunk).split("\n");
    partialLine = lines.pop() ?? "";
    for (const line of lines) onLine(line);
  });
  return output;
}

function reasonIn(stderr: string): string {
  return stderr
    .split("\n")
    .filter((line) => line.trim() !== "" && !/^(WARNING|Warning|Flag --)/.test(line))
    .join(" ")
    .trim()
    .replace(/^error: ?/i, "");
}

/**
 * Returns the descriptor of a file that is unlinked before it is written, so that other users
 * cannot open it and a crash leaves nothing. Node's pipes cannot be opened as /dev/stdin.
 */
export function openUnlinkedFile(text: string): number {
  const path = join(tmpdir(), randomUUID());
  const descriptor = openSync(path, "wx+", 0o600);
  rmSync(path);

  const bytes = Buffer.from(text);
  // Positioned writes leave the file offset at 0. On macOS the reader shares that offset.
  for (let offset = 0; offset < bytes.length;)
    offset += writeSync(descriptor, bytes, offset, bytes.length - offset, offset);
  return descriptor;
}
