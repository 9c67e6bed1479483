/** The process behind a lab, lab/machines: it goes on when the command that started it has ended, and takes orders on a socket. */
import { spawn } from "node:child_process";
import { existsSync, mkdirSync, openSync, renameSync } from "node:fs";
import { request } from "node:http";
import { connect } from "node:net";
import { join } from "node:path";
import { text } from "node:stream/consumers";
import { UserError } from "../config/errors.ts";
import { environment } from "./pulumi.ts";
import { machines } from "./simulator.ts";

/** How a machine is: lab/machines/machine has its meaning. */
export interface Machine {
  readonly name: string;
  readonly address: string;
  readonly stage: string;
  readonly configured: boolean;
  readonly boots: number;
  readonly talosVersion?: string;
}

const socketOf = (folder: string) => join(folder, "control.sock");

/** Starts the machines' process, which goes on without this one, and waits until it takes orders. */
export async function startMachines(folder: string): Promise<void> {
  for (const name of ["machines", "factory", "logs"])
    mkdirSync(join(folder, name), { recursive: true, mode: 0o700 });
  const log = join(folder, "logs/machines.log");
  if (existsSync(log)) renameSync(log, `${log}.1`);
  const env = { ...process.env, ...environment(folder, "") };
  const child = spawn(machines, [folder], {
    cwd: "/",
    detached: true,
    env,
    stdio: ["ignore", "pipe", openSync(log, "a", 0o600)],
  });
  // It closes this stream once it is ready, or says why not.
  const problem = child.stdout ? await text(child.stdout) : "";
  child.unref();
  if (problem || !(await isRunning(folder)))
    throw new UserError(
      `The lab could not be started: ${problem || "it ended without a word"} (${log})`,
    );
}

export function isRunning(folder: string): Promise<boolean> {
  return new Promise((done) => {
    const connection = connect(socketOf(folder), () => done(true));
    connection.once("error", () => done(false)).once("connect", () => connection.destroy());
  });
}

export function order(folder: string, method: "GET" | "POST", path: string): Promise<string> {
  return new Promise((done, fail) => {
    const call = request({ socketPath: socketOf(folder), method, path }, async (answer) => {
      const said = await text(answer);
      if (answer.statusCode === 200) done(said);
      else fail(new UserError(said.trim()));
    });
    call.once("error", ({ code }: NodeJS.ErrnoException) =>
      fail(new UserError(`No lab runs in ${folder}: start it with \`npm run lab\` (${code}).`)),
    );
    call.end();
  });
}

export const machinesOf = async (folder: string) =>
  JSON.parse(await order(folder, "GET", "/machines")) as Machine[];
