/** The lab's plugin for the Pulumi package `command`: it runs local commands. */
import { spawn } from "node:child_process";
import { hasUnknown, randomId, serve, show, signal } from "./plugin.ts";

const known = ["create", "update", "stdin", "environment", "addPreviousOutputInEnv", "logging"];
const longest = 64 * 1024;

serve({
  version: "1.2.1",
  async apply({ urn, name, inputs, before, preview }) {
    const unknown = Object.keys(inputs).filter((key) => !known.includes(key));
    if (unknown.length > 0) throw new Error(`the lab's plugin does not take ${unknown.join(", ")}`);
    const id = randomId(name);
    if (preview || hasUnknown(inputs)) return { id };
    const {
      create,
      update,
      stdin = "",
      environment = {},
      addPreviousOutputInEnv = true,
      logging = "stdoutAndStderr",
    } = inputs;
    const line = (before && update) || create;
    const previous =
      before && addPreviousOutputInEnv ? { PULUMI_COMMAND_STDOUT: before.stdout } : {};
    const child = spawn("/bin/sh", ["-c", line], {
      env: { ...process.env, ...environment, ...previous },
      signal,
      killSignal: "SIGKILL",
    });
    child.stdin.on("error", () => {}).end(stdin); // it need not read all of it
    const printed = { stdout: "", stderr: "" };
    let isTooLong = false;
    for (const stream of ["stdout", "stderr"] as const) {
      let rest = "";
      child[stream].setEncoding("utf8").on("data", (text: string) => {
        printed[stream] += text;
        if (logging !== "stdoutAndStderr" && logging !== stream) return;
        const lines = (rest + text).split("\n");
        rest = lines.pop() ?? "";
        isTooLong ||= [...lines, rest].some(({ length }) => length > longest);
        if (isTooLong) child.kill("SIGKILL");
        for (const one of lines) show(urn, one);
      });
    }
    const how = await new Promise<string | undefined>((done) => {
      child.once("error", ({ message }) => done(message));
      child.once("close", (code, killed) =>
        done(code === 0 ? undefined : killed ? `signal: ${killed}` : `exit status ${code}`),
      );
    });
    if (isTooLong)
      throw new Error("a line of more than 64 KiB was printed, at which the official plugin hangs");
    if (how)
      throw new Error(
        `${how}: running ${JSON.stringify(line)}:\n${printed.stdout}${printed.stderr}`,
      );
    return {
      id,
      outputs: {
        ...inputs,
        stdout: printed.stdout.replace(/\n$/, ""),
        stderr: printed.stderr.replace(/\n$/, ""),
      },
    };
  },
});
