/** The lab's offline replacement for Pulumi's `command` provider. It implements `local.Command`. */
import { type ChildProcessWithoutNullStreams, spawn } from "node:child_process";
import { createInterface } from "node:readline";
import { hasUnknown, randomId, serve, showStatus, signal, type Values } from "./plugin.ts";

const supportedInputs = [
  "create",
  "update",
  "stdin",
  "environment",
  "addPreviousOutputInEnv",
  "logging",
];
/** The official provider stops reading at a longer line, and the command then blocks. */
const maxLineLength = 64 * 1024;

serve({
  version: "1.2.1",
  async apply({ urn, name, inputs, oldOutputs, preview }) {
    const unsupported = Object.keys(inputs).filter((key) => !supportedInputs.includes(key));
    if (unsupported.length > 0)
      throw new Error(`the lab's plugin does not support ${unsupported.join(", ")}`);

    const id = randomId(name);
    if (preview || hasUnknown(inputs)) return { id };
    return { id, outputs: { ...inputs, ...(await runCommand(urn, inputs, oldOutputs)) } };
  },
});

/**
 * Returns the command's environment. Like the official provider, it includes the previous run's
 * stdout and stderr without truncating them.
 */
function environmentOf(
  { environment, addPreviousOutputInEnv = true }: Values,
  oldOutputs?: Values,
) {
  const previous = addPreviousOutputInEnv ? oldOutputs : undefined;
  return {
    ...process.env,
    ...environment,
    ...(previous?.stdout && { PULUMI_COMMAND_STDOUT: previous.stdout }),
    ...(previous?.stderr && { PULUMI_COMMAND_STDERR: previous.stderr }),
  };
}

async function runCommand(urn: string, inputs: Values, oldOutputs?: Values) {
  const { create, update, stdin = "", logging = "stdoutAndStderr" } = inputs;
  const command = (oldOutputs && update) || create;
  // On Ctrl-C the official provider gives a command no chance to clean up.
  const child = spawn("/bin/sh", ["-c", command], {
    env: environmentOf(inputs, oldOutputs),
    signal,
    killSignal: "SIGKILL",
  });
  // The command may exit without reading its input.
  child.stdin.on("error", () => {}).end(stdin);

  const output = captureOutput(child, urn, logging);
  const failure = await new Promise<string | undefined>((resolve) => {
    child.once("error", ({ message }) => signal.aborted || resolve(message));
    child.once("close", (code, killedBy) => resolve(describeFailure(code, killedBy)));
  });
  if (output.hasLongLine)
    throw new Error("a line of more than 64 KiB was printed, at which the official plugin hangs");
  if (failure)
    throw new Error(`${failure}: running ${JSON.stringify(command)}:\n${output.combined}`);
  return { stdout: output.stdout.replace(/\n$/, ""), stderr: output.stderr.replace(/\n$/, "") };
}

/** Collects output in the returned object, and shows the streams that `logging` selects. */
function captureOutput(child: ChildProcessWithoutNullStreams, urn: string, logging: string) {
  const output = { stdout: "", stderr: "", combined: "", hasLongLine: false };
  for (const stream of ["stdout", "stderr"] as const) {
    child[stream].setEncoding("utf8").on("data", (text: string) => {
      output[stream] += text;
      output.combined += text;
    });
    if (logging !== "stdoutAndStderr" && logging !== stream) continue;
    createInterface(child[stream]).on("line", (line) => {
      output.hasLongLine ||= line.length > maxLineLength;
      if (output.hasLongLine) child.kill("SIGKILL");
      else showStatus(urn, line);
    });
  }
  return output;
}

/** Describes a failed exit in the words of Go's `exec.ExitError`. Returns undefined for success. */
function describeFailure(code: number | null, killedBy: string | null): string | undefined {
  if (killedBy) return `signal: ${killedBy === "SIGKILL" ? "killed" : killedBy}`;
  return code === 0 ? undefined : `exit status ${code}`;
}
