import { execFileSync } from "node:child_process";
import { readFileSync } from "node:fs";
import { constants } from "node:os";
import { text } from "node:stream/consumers";
import type { Credentials } from "../clients/credentials.ts";
import { UserError } from "../config/errors.ts";
import { Talos } from "./talos.ts";
import { Failure, setPatience, stop, stopped } from "./wait.ts";

/** What every script is told. */
export interface ScriptInput {
  readonly clusterName: string;
  /** For how many seconds a node is waited for. */
  readonly nodeTimeout: number;
}

/** Runs a script with the JSON on standard input. Pulumi keeps the sentence that it returns. */
export async function run<I extends ScriptInput>(
  script: (input: I, talos: Talos) => Promise<string>,
): Promise<never> {
  // Whoever read our lines may be gone; that is found out below.
  for (const stream of [process.stdout, process.stderr]) stream.on("error", () => {});
  for (const signal of ["SIGINT", "SIGTERM", "SIGHUP"] as const) {
    process.once(signal, () => {
      process.exitCode = 128 + constants.signals[signal];
      stop.abort(new Failure(`Ended by ${signal}. Running it again carries on.`));
    });
  }
  endWithPulumi();
  const { TALOS_CREDENTIALS: credentials = "{}", NODE_TIMEOUT } = process.env;
  delete process.env.TALOS_CREDENTIALS; // talosctl and kubectl need not have it
  try {
    const input = JSON.parse(await text(process.stdin)) as I;
    setPatience(Number(NODE_TIMEOUT ?? input.nodeTimeout));
    process.stdout.write(
      `${await script(input, new Talos(JSON.parse(credentials) as Credentials))}\n`,
    );
  } catch (error) {
    const reason = stopped.aborted ? stopped.reason : error;
    if (!(reason instanceof UserError)) throw reason;
    process.stderr.write(`${reason.message}\n`);
    process.exitCode ||= 1;
  }
  process.exit();
}

/**
 * Ends the script when Pulumi is gone, so that the next `pulumi up` does not meet it.
 * The engine is the parent of the plugin that started the script.
 */
function endWithPulumi(): void {
  const plugin = process.ppid;
  const engine = parentOf(plugin);
  setInterval(() => {
    if (process.ppid !== plugin || parentOf(plugin) !== engine)
      stop.abort(new Failure("Pulumi, which started this, is gone. pulumi up carries on."));
  }, 500).unref();
}

function parentOf(pid: number): string | undefined {
  try {
    if (process.platform !== "linux")
      return execFileSync("ps", ["-o", "ppid=", "-p", String(pid)], { encoding: "utf8" }).trim();
    // "<pid> (<name>) <state> <parent> …"
    return readFileSync(`/proc/${pid}/stat`, "utf8").split(") ").at(-1)?.split(" ")[1];
  } catch {
    return undefined;
  }
}
