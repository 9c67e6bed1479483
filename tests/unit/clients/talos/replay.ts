/**
 * Answers a client's talosctl calls with what real Talos 1.14.1 nodes answered. It replaces only
 * `spawn`, so the test file must call `vi.mock("node:child_process")`.
 *
 * A text file in `recorded/` has the command on its first line, then standard output, then optionally
 * `--- stderr` with standard error and `--- exit N`. Trailing spaces are part of the answer. The
 * nodes are c1 to c3 and the worker w1, and 10.5.0.10 is their virtual IP.
 */

import { type ChildProcess, spawn } from "node:child_process";
import { EventEmitter } from "node:events";
import { readFileSync } from "node:fs";
import { Readable } from "node:stream";
import { finished } from "node:stream/promises";
import { expect, onTestFinished, vi } from "vitest";
import { Talos } from "../../../../lib/clients/talos/client.ts";

export const [c1, c2, c3, w1] = ["10.5.0.11", "10.5.0.12", "10.5.0.13", "10.5.0.21"];

export const talos = new Talos({ ca: "", crt: "", key: "" });

/** One run of talosctl. */
export interface Answer {
  /** Its arguments, with long flags and without `--talosconfig`. */
  readonly command: string;
  readonly stdout: string;
  readonly stderr?: string;
  readonly exitCode?: number;
}

/** Reads a text file in `recorded/`. */
export function recorded(name: string): Answer {
  const text = readFileSync(new URL(`recorded/${name}.txt`, import.meta.url), "utf8");
  const format = /^\$ talosctl (.*?)\n(.*?)(?:--- stderr\n(.*?))?(?:--- exit (\d+)\n)?$/s;
  const [, firstLine = "", stdout = "", stderr, exitCode = 0] = format.exec(text) ?? [];
  const command = firstLine
    .replace(/ +#.*/, "")
    .replace(" -n ", " --nodes ")
    .replace(" -e ", " --endpoints ");
  return { command, stdout, stderr, exitCode: Number(exitCode) };
}

/** Changes a recorded answer's output, for a case that was not recorded. */
export function edited(answer: Answer, pattern: string | RegExp, replacement: string): Answer {
  const stdout = answer.stdout.replace(pattern, replacement);
  expect(stdout, `${pattern} is not in the output`).not.toBe(answer.stdout);
  return { ...answer, stdout };
}

/** Answers these commands. The test fails unless the client sends all of them, and no others. */
export function replay(...answers: Answer[]): void {
  const sent = new Set<string>();
  vi.mocked(spawn).mockImplementation((_, args) => {
    const command = args.join(" ").replace(" --talosconfig /dev/fd/3", "");
    sent.add(command);
    const answer = answers.find((candidate) => candidate.command === command);
    return fakeProcess(answer ?? { command, stdout: "", stderr: "no answer", exitCode: 1 });
  });
  onTestFinished(() => {
    expect([...sent].sort()).toEqual(answers.map(({ command }) => command).sort());
  });
}

function fakeProcess({ stdout, stderr = "", exitCode = 0 }: Answer): ChildProcess {
  const streams = { stdout: Readable.from([stdout]), stderr: Readable.from([stderr]) };
  const child = Object.assign(new EventEmitter(), streams);
  void Promise.all([finished(streams.stdout), finished(streams.stderr)]).then(() =>
    child.emit("close", exitCode),
  );
  return child as ChildProcess;
}
