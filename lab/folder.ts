/** A lab's folder, and the settings that it keeps there between commands. */
import { randomInt } from "node:crypto";
import { existsSync, readFileSync } from "node:fs";
import { createServer } from "node:net";
import { join, relative, resolve } from "node:path";
import type { Node } from "../lib/config/schema.ts";
import { readStackFile, stackFiles } from "../lib/config/settings.ts";
import { didYouMean } from "../lib/util/config-error.ts";
import { UserError } from "../lib/util/errors.ts";
import { writeAtomically } from "../lib/util/files.ts";
import { assertNotCommitted } from "../lib/util/git.ts";
import { adviceWithoutStack, packageRoot, packageScript, projectRoot } from "../lib/util/paths.ts";
import { lock } from "./lock.ts";
import type { Lab } from "./stack.ts";
import { toolCache } from "./tools.ts";

/** The options of the lab's commands, as described in its help. */
export interface LabOptions {
  readonly stack?: string;
  readonly dir?: string;
  /** Overrides of the stack's settings: YAML text by key. */
  readonly set?: ReadonlyMap<string, string>;
  /** Models from `machines/machine/hardware.yaml` by hostname. */
  readonly hardware?: ReadonlyMap<string, string>;
  readonly snapshot?: string;
  readonly standIns?: boolean;
}

const defaultFolder = join(projectRoot, ".lab");

/**
 * Returns the absolute path of the lab's folder.
 *
 * @throws {UserError} If it is outside `.lab`, because `reset` deletes its contents, or if
 *   git tracks anything in `.lab`.
 */
export function labFolder({ dir = defaultFolder }: LabOptions): string {
  if (relative(defaultFolder, dir).startsWith(".."))
    throw new UserError(`--dir ${dir}: the folder must be inside ${defaultFolder}.`);
  assertNotCommitted(projectRoot, defaultFolder);
  return resolve(dir);
}

/** The lab's copy of a stack file, with loopback addresses and the lab's own secrets. */
export const labStackFile = (folder: string, stack: string) => join(folder, `Pulumi.${stack}.yaml`);

/** The command line of a lab subcommand, for messages. */
export function labCommand(folder: string, subcommand: string): string {
  const option = folder === defaultFolder ? "" : ` --dir ${folder}`;
  if (projectRoot !== packageRoot)
    return `node ${packageScript("lab/main.ts")} ${subcommand}${option}`;
  return `npm run lab -- ${subcommand}${option}`;
}

/**
 * Runs an action while no other command changes this lab. If the parent process is killed, this
 * one exits too, instead of holding the lock in the background.
 */
export async function withLabLock<T>(folder: string, action: () => Promise<T>): Promise<T> {
  const parent = process.ppid;
  const watchdog = setInterval(() => process.ppid === parent || process.exit(1), 1000).unref();
  const release = await lock(folder, "Waiting for another command that is using this lab");
  try {
    return await action();
  } finally {
    release();
    clearInterval(watchdog);
  }
}

/** Reads the lab's settings. Returns `undefined` if it has never been started. */
export function readLab(folder: string): Lab | undefined {
  const file = join(folder, "lab.json");
  return existsSync(file) ? JSON.parse(readFileSync(file, "utf8")) : undefined;
}

/** Saves the lab's settings, which the machine simulator also reads. */
export function writeLab(folder: string, lab: Lab): void {
  writeAtomically(join(folder, "lab.json"), `${JSON.stringify(lab, undefined, 2)}\n`);
}

/** Combines the saved settings with a command's options, without saving them. */
export async function selectLab(folder: string, options: LabOptions): Promise<Lab> {
  const saved = readLab(folder);
  const stack = options.stack ?? defaultStack();
  const overrides = [...(options.set ?? [])].map(([key, value]) => [
    key.replace(/^phoebe:/, ""),
    value,
  ]);
  return {
    stack,
    set: { ...(saved?.stack === stack ? saved.set : {}), ...Object.fromEntries(overrides) },
    standIns: options.standIns ?? saved?.standIns ?? false,
    machines: saved?.machines ?? [],
    factory: saved?.factory ?? `127.0.0.1:${await findFreePort()}`,
    tools: toolCache,
    build: [process.execPath, packageScript("lab/main.ts"), "build"],
  };
}

function defaultStack(): string {
  const stacks = [...stackFiles(projectRoot).keys()];
  if (stacks.includes("lab")) return "lab";
  if (stacks.length > 1) throw new UserError(`Choose a stack with --stack: ${stacks.join(", ")}.`);
  if (stacks[0]) return stacks[0];
  throw new UserError(`There is no stack to run. ${adviceWithoutStack(projectRoot)}`);
}

/** Picks a port below the ephemeral range, so that it is still free when the lab restarts. */
async function findFreePort(): Promise<number> {
  for (;;) {
    const port = randomInt(20_000, 30_000);
    const server = createServer();
    const isFree = await new Promise<boolean>((done) =>
      server.once("error", () => done(false)).listen(port, "127.0.0.1", () => done(true)),
    );
    server.close();
    if (isFree) return port;
  }
}

/**
 * Returns the simulator's name for a node's machine. A machine is named after the first node that
 * was declared at its address, and the running stack may call that node something else.
 */
export function machineNameOf(folder: string, hostname: string): string {
  const lab = readLab(folder);
  if (!lab) throw new UserError(`No lab has been started. Run: ${labCommand(folder, "up")}`);

  const nodes = readStackFile(folder, `Pulumi.${lab.stack}.yaml`).nodes as Node[];
  const node = nodes.find((candidate) => candidate.hostname === hostname);
  const machine = lab.machines.find(({ name, address }) =>
    node ? address === node.address : name === hostname,
  );
  if (machine) return machine.name;

  const known = nodes.map((candidate) => candidate.hostname);
  const hint = didYouMean(hostname, known, `. The nodes are ${known.join(", ")}.`);
  throw new UserError(`Unknown node "${hostname}"${hint}`);
}
