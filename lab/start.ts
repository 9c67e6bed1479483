/** Starts, stops and resets a lab. Callers hold its lock (`withLabLock`). */
import { existsSync, readdirSync, rmSync } from "node:fs";
import { join, resolve } from "node:path";
import { declaredTalosVersions } from "../lib/config/node-versions.ts";
import type { Cluster } from "../lib/config/schema.ts";
import { UserError } from "../lib/util/errors.ts";
import { ensurePrivateFolder, writeAtomically } from "../lib/util/files.ts";
import { projectRoot } from "../lib/util/paths.ts";
import { packCharts } from "./chart-mirror.ts";
import type { LabStack } from "./connect.ts";
import { callSimulator, isRunning, startMachines } from "./control.ts";
import {
  type LabOptions,
  labCommand,
  labFolder,
  labStackFile,
  readLab,
  selectLab,
  writeLab,
} from "./folder.ts";
import { assignMachines, withArchitectures } from "./hardware.ts";
import { log, withStatus } from "./log.ts";
import { contractSettings, selectTalosctl } from "./newer-talos.ts";
import { prepareTools } from "./prepare.ts";
import { initStack, writeShellWrappers } from "./pulumi.ts";
import type { Restored } from "./restore.ts";
import { ensureSecrets } from "./secrets.ts";
import { readDeclaredSettings } from "./settings.ts";
import { deriveStack } from "./stack.ts";
import type { Tool } from "./tools.ts";

/** A lab whose machines are running. */
export interface StartedLab extends LabStack {
  /** The stack's settings in the lab, with loopback addresses. */
  readonly cluster: Cluster;
  readonly talosctl: Tool;
  /** The Pulumi plugins for which `lab/plugins` stands in. */
  readonly standInPlugins: readonly string[];
  /** Present if it started from a snapshot. */
  readonly restored?: Restored;
  /** The declared endpoint, if a control plane node's address replaces it. */
  readonly replacedEndpoint?: string;
}

/** Gets any missing tools and starts the lab, or updates a running lab to match its stack. */
export async function startLab(folder: string, options: LabOptions): Promise<StartedLab> {
  const project = projectRoot;
  const lab = await selectLab(folder, options);
  const { stack } = lab;
  const declared = await readDeclaredSettings(folder, { stack, project });
  const { cluster: wanted } = deriveStack(folder, lab, declared.settings);
  assignMachines(lab, withArchitectures(project, wanted), validateHardwareOption(wanted, options));
  const talosctl = await selectTalosctl(declaredTalosVersions(wanted));
  // The stack depends on its talosctl, and on the models of its machines, which may be new.
  const { cluster, text, replacedEndpoint } = deriveStack(folder, lab, {
    ...declared.settings,
    ...contractSettings(talosctl, wanted),
  });
  const snapshot = options.snapshot && resolve(options.snapshot);
  if (snapshot) await prepareForSnapshot(folder, stack, snapshot);

  // The folder holds decrypted settings. A user's project does not ignore `.lab` by itself.
  for (const path of [labFolder({}), folder]) ensurePrivateFolder(path);
  const standInPlugins = await prepareTools(folder, lab, cluster, talosctl);
  await packCharts(cluster, declared.settings);
  await ensureSecrets(folder, {
    project,
    stack,
    cluster,
    snapshot,
    declaredSettings: declared.settings,
  });

  const previousStack = readLab(folder)?.stack ?? stack;
  if (previousStack !== stack) log(`Switching from the stack ${previousStack} to ${stack}`);
  writeAtomically(labStackFile(folder, stack), text);
  writeShellWrappers(folder, stack, cluster);
  writeLab(folder, lab);

  if (await isRunning(folder)) await callSimulator(folder, "POST", "/refresh");
  else
    await withStatus("Starting the machines", "Started the machines", () => startMachines(folder));
  await initStack(folder, stack);

  const started = { folder, project, stack, cluster, talosctl, standInPlugins, replacedEndpoint };
  return snapshot ? { ...started, restored: await restore(started, snapshot) } : started;
}

function validateHardwareOption({ nodes }: Cluster, { hardware = new Map() }: LabOptions) {
  for (const name of hardware.keys()) {
    if (!nodes.some(({ hostname }) => hostname === name))
      throw new UserError(`--hardware ${name}: no node has this hostname.`);
  }
  return Object.fromEntries(hardware);
}

/**
 * Prepares a lab to start from a snapshot. For one of the lab's own snapshots, it deletes the
 * machines and the Pulumi state but keeps the secrets. Any other snapshot is refused if the lab has
 * already generated secrets for this stack.
 */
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

async function restore(lab: LabStack, snapshot: string): Promise<Restored> {
  // Rarely needed, and slow to load.
  const { restoreSnapshot } = await import("./restore.ts");
  return withStatus("Restoring the snapshot", "Restored the snapshot", () =>
    restoreSnapshot(lab, snapshot),
  );
}

/** Stops the simulator and everything that it runs. Returns whether it was running. */
async function stopMachines(folder: string): Promise<boolean> {
  if (!(await isRunning(folder))) return false;
  // The simulator answers by exiting, which fails the request.
  await withStatus("Stopping the machines", "Stopped the machines", () =>
    callSimulator(folder, "POST", "/stop").catch(() => ""),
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

/** Folders in `.lab` that a reset keeps, because they do not belong to the default lab. */
const sharedFolders = [".gitignore", "bin", "tools", "tests", "charts"];

/** Stops the lab and deletes its files, except for tools and other labs inside its folder. */
export async function resetLab(folder: string): Promise<void> {
  await stopMachines(folder);
  for (const name of existsSync(folder) ? readdirSync(folder) : []) {
    const path = join(folder, name);
    if (!sharedFolders.includes(name) && !readLab(path)) rmSync(path, { recursive: true });
  }
}
