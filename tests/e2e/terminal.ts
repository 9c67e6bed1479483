/** Runs a command in a pseudo-terminal. */
import { stripVTControlCharacters } from "node:util";
import { vi } from "vitest";
import type { Lab } from "./lab.ts";

/** Starts a command line in a terminal with 100 columns, and in a lab's environment. */
export function openTerminal(lab: Lab, command: string, variables: Record<string, string> = {}) {
  const env = { TERM: "xterm", PULUMI_DISABLE_CI_DETECTION: "1", ...variables };
  const script = `stty cols 100 rows 50; exec ${command}`;
  const run = lab.spawn("script", ["-qefc", script, "/dev/null"], { env, stdin: "pipe" });
  let output = "";
  run.all.on("data", (chunk: Buffer) => {
    output += String(chunk);
  });
  const text = () => stripVTControlCharacters(output).replaceAll("\r", "");

  return {
    /** Waits until the command has printed a text, even if it has erased the text since. */
    shows: (pattern: RegExp) =>
      vi.waitFor(
        () => {
          if (!pattern.test(text())) throw new Error(`${pattern} was not printed:\n${text()}`);
        },
        { timeout: 300_000, interval: 100 },
      ),
    type: (keys: string) => run.stdin?.write(keys),
    /** Closes the terminal's window. */
    close: () => run.kill("SIGKILL"),
    /** Resolves once the command has exited, to all that it has printed. */
    ended: async () => ({ exitCode: (await run).exitCode, text: text() }),
  };
}
