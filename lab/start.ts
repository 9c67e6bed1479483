/** Starts, stops and resets a lab. Callers hold its lock (`withLabLock`). */
import { spawnSync } from "node:child_process";
import { existsSync, mkdirSync, readdirSync, rmSync } from "node:fs";
import { join, resolve } from "node:path";
import { UserError } from "../clients/errors.ts";
import { writeWhole } from "../config/charts.ts";
import { packageScript, projectRoot } from "../config/paths.ts";
import type { Cluster } from "../config/schema.ts";
import { isRunning, order, startMachines } from "./control.ts";
import {
  type LabOptions,
  labCommand,
  labStackFile,
  readLab,
  selectLab,
  writeLab,
} from "./folder.ts";
import { say, step } from "./log.ts";
import { prepareTools } from "./prepare.ts";
import { initStack, processEnvironment, writeShellWrappers } from "./pulumi.ts";
import { buyMachines, deriveStack, makeSecrets, packCharts } from "./stack.ts";

/** A lab whose machines are running. */
export interface StartedLab {
  readonly stack: string;
  /** The stack's settings in the lab, with loopback addresses. */
  readonly cluster: Cluster;
  /** The Pulumi plugins that could not be downloaded, for which `lab/plugins` stands in. */
  readonly standIns: readonly string[];
  /** Lines that describe what was restored from a snapshot, or an empty string. */
  readonly restoreReport: string;
}

/** Gets any missing tools and starts the lab, or updates a running lab to match its stack. */
export async function startLab(folder: string, options: LabOptions): Promise<StartedLab> {
  const lab = await selectLab(folder, options);
  const { stack } = lab;
  const { cluster, text } = deriveStack(folder, lab);
  buyMachines(lab, cluster, checkHardware(cluster, options));
  const snapshot = options.snapshot && resolve(options.snapshot);
  if (snapshot) await prepareForSnapshot(folder, stack, snapshot);

  mkdirSync(folder, { recursive: true, mode: 0o700 });
  const standIns = await prepareTools(folder, cluster.kubernetesVersion);
  await packCharts(stack, cluster);
  await makeSecrets(folder, stack, cluster, Boolean(snapshot));

  const previousStack = readLab(folder)?.stack ?? stack;
  if (previousStack !== stack) say(`Switching from the stack ${previousStack} to ${stack}`);
  writeWhole(labStackFile(folder, stack), text);
  writeShellWrappers(folder, stack, cluster);
  writeLab(folder, lab);

  if (await isRunning(folder)) await order(folder, "POST", "/refresh");
  else await step("Starting the machines", "Started the machines", () => startMachines(folder));
  await initStack(folder, stack);
  return {
    stack,
    cluster,
    standIns,
    restoreReport: snapshot ? restore(folder, stack, snapshot) : "",
  };
}

function checkHardware({ nodes }: Cluster, { hardware = new Map() }: LabOptions) {
  for (const name of hardware.keys()) {
    if (!nodes.some(({ hostname }) => hostname === name))
      throw new UserError(`--hardware ${name}: no node has this hostname.`);
  }
  return Object.fromEntries(hardware);
}

/** The lab's own snapshots rewind it and keep its keys. Any other snapshot needs a new lab. */
async function prepareForSnapshot(folder: string, stack: string, snapshot: string): Promise<void> {
  if (!existsSync(snapshot)) throw new UserError(`The snapshot ${snapshot} does not exist.`);
  if (snapshot.startsWith(join(folder, "backups/"))) {
    await stopMachines(folder);
    for (const name of ["machines", "state"])
      rmSync(join(folder, name), { recursive: true, force: true });
  } else if (existsSync(join(folder, `talsecret.${stack}.yaml`))) {
    throw new UserError(
      `This lab has already run the stack ${stack}. To start from this snapshot, first run:\n` +
        `  ${labCommand(folder, "reset")}`,
    );
  }
}

function restore(folder: string, stack: string, snapshot: string): string {
  const { status, stdout } = spawnSync(
    process.execPath,
    [packageScript("lab/restore.ts"), snapshot],
    {
      cwd: projectRoot,
      env: processEnvironment(folder, stack),
      encoding: "utf8",
      stdio: ["ignore", "pipe", "inherit"],
    },
  );
  if (status === 0) return stdout;
  throw new UserError(
    `The snapshot was not restored. To start over:\n  ${labCommand(folder, "reset")}`,
  );
}

async function stopMachines(folder: string): Promise<boolean> {
  if (!(await isRunning(folder))) return false;
  // The simulator answers by exiting, which fails the request.
  await step("Stopping the machines", "Stopped the machines", () =>
    order(folder, "POST", "/stop").catch(() => ""),
  );
  return true;
}

/** Stops the machines and discards `--set` overrides. Returns whether the lab was running. */
export async function stopLab(folder: string): Promise<boolean> {
  const wasRunning = await stopMachines(folder);
  const lab = readLab(folder);
  if (lab) writeLab(folder, { ...lab, set: {} });
  return wasRunning;
}

/** Folders in `.lab` that do not belong to the default lab. */
const sharedFolders = ["bin", "tools", "tests", "charts", "rehearsal-from"];

/** Stops the lab and deletes its files, except for tools and other labs inside its folder. */
export async function resetLab(folder: string): Promise<void> {
  await stopMachines(folder);
  for (const name of existsSync(folder) ? readdirSync(folder) : []) {
    const path = join(folder, name);
    if (!sharedFolders.includes(name) && !readLab(path)) rmSync(path, { recursive: true });
  }
}
