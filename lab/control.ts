/** Starts the machine simulator (`lab/machines`) and calls its HTTP API on a Unix socket. */
import { spawn } from "node:child_process";
import { closeSync, existsSync, mkdirSync, openSync, renameSync } from "node:fs";
import { type IncomingMessage, request } from "node:http";
import { join } from "node:path";
import { text } from "node:stream/consumers";
import { UserError } from "../lib/util/errors.ts";
import { labCommand } from "./folder.ts";
import { labEnvironment } from "./pulumi.ts";
import { simulatorPath } from "./simulator.ts";

/** The state of a simulated machine. */
export interface MachineStatus {
  readonly name: string;
  readonly address: string;
  /** Talos's machine stage, such as `maintenance` or `running`, or `off`. */
  readonly stage: string;
  /** Whether its disk holds a machine config. */
  readonly configured: boolean;
  /** How often it has booted since the lab was started. */
  readonly boots: number;
  /** Absent while it is off or in its firmware. */
  readonly talosVersion?: string;
  /** Present while etcd or a static pod keeps exiting without becoming healthy. */
  readonly crashLoop?: { readonly program: string; readonly reason: string };
}

/**
 * Starts the simulator in the background, and waits until it is ready. It keeps running after this
 * process exits. If `LAB_OWNER` holds a PID, the simulator exits when that process does.
 *
 * @throws {UserError} If it cannot start, for example because an address is in use.
 */
export async function startMachines(folder: string): Promise<void> {
  for (const name of ["machines", "factory", "logs"])
    mkdirSync(join(folder, name), { recursive: true, mode: 0o700 });
  const logFile = join(folder, "logs/machines.log");
  if (existsSync(logFile)) renameSync(logFile, `${logFile}.1`);

  const log = openSync(logFile, "a", 0o600);
  const child = spawn(simulatorPath, [folder], {
    cwd: "/",
    detached: true,
    env: labEnvironment(folder, ""),
    stdio: ["ignore", "pipe", log],
  });
  closeSync(log);

  // The simulator closes its standard output when it is ready, or prints why it failed.
  const failure = child.stdout ? await text(child.stdout) : "";
  child.unref();
  if (failure) throw new UserError(`The lab could not start: ${failure}`);
  if (!(await isRunning(folder)))
    throw new UserError("The machine simulator exited. See machines.log in the lab's logs.");
}

/** Whether the simulator of the lab in `folder` is running. */
export function isRunning(folder: string): Promise<boolean> {
  return send(folder, "GET", "/").then(
    () => true,
    () => false,
  );
}

/**
 * Sends a request to the simulator, and returns the response body.
 *
 * @throws {UserError} If the lab is not running, or the simulator refuses the request.
 */
export async function callSimulator(
  folder: string,
  method: "GET" | "POST",
  path: string,
): Promise<string> {
  const { status, body } = await send(folder, method, path).catch(({ code }) => {
    throw new UserError(`No lab is running (${code}). Run: ${labCommand(folder, "up")}`);
  });
  if (status !== 200) throw new UserError(body.trim());
  return body;
}

async function send(folder: string, method: string, path: string) {
  // A socket's path is limited to 107 bytes, so it is named through a descriptor of its folder.
  const descriptor = openSync(folder, "r");
  const socketPath = `/proc/self/fd/${descriptor}/control.sock`;
  const response = await new Promise<IncomingMessage>((resolve, reject) => {
    // No connection pool: the same descriptor may later stand for another lab.
    request({ socketPath, method, path, agent: false }, resolve).once("error", reject).end();
  }).finally(() => closeSync(descriptor));
  return { status: response.statusCode, body: await text(response) };
}

/** Returns the state of each of the lab's machines. */
export async function machinesOf(folder: string): Promise<MachineStatus[]> {
  return JSON.parse(await callSimulator(folder, "GET", "/machines"));
}

/**
 * Runs an action, and aborts its signal as soon as a control plane program is crash-looping, so
 * that it does not wait for a timeout.
 *
 * @throws {UserError} Names the program and its error.
 */
export async function failOnCrashLoop<T>(
  folder: string,
  action: (signal: AbortSignal) => Promise<T>,
): Promise<T> {
  const crash = new AbortController();
  const { signal } = crash;
  const check = async () => {
    const machine = (await machinesOf(folder)).find(({ crashLoop }) => crashLoop);
    if (!machine?.crashLoop) return;
    const { program, reason } = machine.crashLoop;
    throw new UserError(`${program} on ${machine.name} is crash-looping: ${reason}`);
  };

  const timer = setInterval(() => check().catch((error) => crash.abort(error)), 2000);
  try {
    return await action(signal);
  } catch (error) {
    throw signal.aborted ? signal.reason : error;
  } finally {
    clearInterval(timer);
  }
}
