/** The lab's commands. */
import { execFileSync, spawnSync } from "node:child_process";
import { existsSync } from "node:fs";
import { join } from "node:path";
import { exitCodes } from "../cli/exit-codes.ts";
import { abortOnSignals } from "../lib/clients/system.ts";
import { declaredTalosVersions } from "../lib/config/node-versions.ts";
import { UserError } from "../lib/util/errors.ts";
import { packCharts } from "./chart-mirror.ts";
import { callSimulator, isRunning, machinesOf } from "./control.ts";
import {
  type LabOptions,
  labCommand,
  labFolder,
  labStackFile,
  machineNameOf,
  readLab,
  selectLab,
  withLabLock,
} from "./folder.ts";
import { ensureTools } from "./install-tools.ts";
import { log } from "./log.ts";
import { describeNewerTalos, selectTalosctl } from "./newer-talos.ts";
import { prepareTools } from "./prepare.ts";
import { phoebeOfProject } from "./project.ts";
import { labEnvironment, processEnvironment } from "./pulumi.ts";
import { readDeclaredSettings } from "./settings.ts";
import { isLabShell } from "./shell.ts";
import { ensureSimulator, simulatorPath } from "./simulator.ts";
import { type DerivedStack, deriveStack } from "./stack.ts";
import { resetLab, type StartedLab, startLab, stopLab } from "./start.ts";
import { helmCli, kubernetes, kubernetesVersions } from "./tools.ts";
import { bringUp } from "./up.ts";

/** Starts the lab and runs `phoebe up`. Returns the exit code of `phoebe status`. */
export async function up(options: LabOptions): Promise<number> {
  const folder = labFolder(options);
  const { stack } = await withLabLock(folder, async () => {
    const started = await startAndReport(folder, options);
    await bringUp(folder, started, abortOnSignals());
    return started;
  });

  console.log(`\nThe stack ${stack} is up.\n`);
  const { status } = spawnSync(process.execPath, [phoebeOfProject("command"), "status"], {
    env: processEnvironment(folder, stack),
    stdio: "inherit",
  });
  console.log(`\n${formatShellHint(folder, stack)}`);
  console.log(`To stop the lab:\n  ${labCommand(folder, "stop")}`);
  return status ?? exitCodes.error;
}

/** Starts the machines. New ones wait in maintenance mode. */
export async function start(options: LabOptions): Promise<void> {
  const folder = labFolder(options);
  const { stack, cluster } = await withLabLock(folder, () => startAndReport(folder, options));
  console.log(`\n${formatShellHint(folder, stack)}`);

  const maintenanceAddresses = (await machinesOf(folder))
    .filter(({ configured, stage }) => !configured && stage !== "off")
    .map(({ address }) => address);
  if (maintenanceAddresses.length === 0) return;
  // With three or more machines, `phoebe init` needs a virtual IP. Suggest the endpoint's address.
  const { hostname } = new URL(cluster.endpoint);
  const vip =
    maintenanceAddresses.length > 2 && !maintenanceAddresses.includes(hostname)
      ? ["--vip", hostname]
      : [];
  console.log("Then, to write your own stack for the new machines:");
  console.log(`  phoebe init ${[...maintenanceAddresses, ...vip].join(" ")} --stack mine`);
  console.log("The lab has its own Pulumi backend. Instead of the steps that init prints, run:");
  console.log(`  ${labCommand(folder, "up --stack mine")}`);
}

async function startAndReport(folder: string, options: LabOptions): Promise<StartedLab> {
  const started = await startLab(folder, options);
  const names = started.standInPlugins.join(", ");
  if (names) log(`Using stand-ins for these Pulumi plugins: ${names}`);
  reportEndpoint(started);
  for (const note of describeNewerTalos(started.cluster, started.talosctl)) log(note);
  const { restored } = started;
  if (restored) console.log(`Restored ${restored.objects} objects of ${restored.kinds} kinds.`);
  return started;
}

function reportEndpoint({ cluster, replacedEndpoint }: Omit<DerivedStack, "text">): void {
  if (replacedEndpoint)
    log(`Using the control plane node at ${cluster.endpoint} instead of ${replacedEndpoint}`);
}

function formatShellHint(folder: string, stack: string): string {
  const command = labCommand(folder, "shell");
  if (!isLabShell())
    return `To use phoebe, pulumi, kubectl and talosctl with the lab, open its shell:\n  ${command}`;
  if (process.env.PULUMI_OPTION_CONFIG_FILE === labStackFile(folder, stack))
    return "In this shell, phoebe, pulumi, kubectl and talosctl use the lab.";
  return `This shell uses another stack. To switch to ${stack}, type exit, and run:\n  ${command}`;
}

/** Stops the machines, which keep their disks. */
export async function stop(options: LabOptions): Promise<void> {
  const folder = labFolder(options);
  const wasRunning = await withLabLock(folder, () => stopLab(folder));
  log(wasRunning ? "The lab is stopped." : "No lab is running.");
}

/** Stops the lab and deletes everything except its tools. */
export async function labReset(options: LabOptions): Promise<void> {
  const folder = labFolder(options);
  await withLabLock(folder, () => resetLab(folder));
  log("Deleted the lab's machines, snapshots and state. If you are in its shell, type exit.");
}

/** Applies edits of the stack to a running lab. */
export async function sync(options: LabOptions): Promise<void> {
  const folder = labFolder(options);
  await withLabLock(folder, async () => {
    if (await isRunning(folder)) await startLab(folder, options);
  });
}

/** Downloads or builds the lab's tools, or only one version of Kubernetes. */
export async function build(
  kubernetesVersion: string | undefined,
  options: LabOptions & { readonly all?: boolean },
): Promise<void> {
  if (kubernetesVersion) return ensureTools([kubernetes(kubernetesVersion)]);
  const folder = labFolder(options);
  const lab = await selectLab(folder, options);
  const declared = await readDeclaredSettings(folder, lab);
  const { cluster, replacedEndpoint } = deriveStack(folder, lab, declared.settings);
  reportEndpoint({ cluster, replacedEndpoint });
  await prepareTools(folder, lab, cluster, await selectTalosctl(declaredTalosVersions(cluster)));
  await packCharts(cluster, declared.settings);
  if (options.all) await ensureTools([...kubernetesVersions().map(kubernetes), helmCli(4)]);
}

/**
 * Opens a shell for the lab, and returns its exit code. The shell reads none of the user's startup
 * files, because the hooks of mise and direnv would point it at the real cluster again.
 */
export async function shell(options: LabOptions): Promise<number> {
  const folder = labFolder(options);
  const stack = options.stack ?? readLab(folder)?.stack;
  if (!stack || !existsSync(labStackFile(folder, stack)))
    throw new UserError(`No lab has been started. Run: ${labCommand(folder, "up")}`);
  if (process.stdin.isTTY)
    log(`In this shell, your tools use the lab's stack ${stack}. To leave it, type exit.`);
  const { status, error } = spawnSync("bash", ["--norc"], {
    env: {
      ...labEnvironment(folder, stack),
      PS1: "(lab) \\W \\$ ",
      // Commands that were meant for the lab stay out of the user's own history.
      HISTFILE: join(folder, "shell-history"),
    },
    stdio: "inherit",
  });
  if (error) throw new UserError(`The lab's shell needs bash: ${error.message}`);
  return status ?? exitCodes.error;
}

/** Injects a fault into a machine, or lists the kinds of fault. */
export async function fault(
  hostname: string | undefined,
  kind: string | undefined,
  options: LabOptions & { readonly list?: boolean },
): Promise<void> {
  const folder = labFolder(options);
  if (options.list) {
    await ensureSimulator();
    // Without arguments, the simulator prints its faults.
    execFileSync(simulatorPath, { stdio: "inherit" });
    return;
  }
  if (!hostname || !kind)
    throw new UserError(
      `Name a node and a fault. To list the faults: ${labCommand(folder, "fault --list")}`,
    );
  await callSimulator(
    folder,
    "POST",
    encodeURI(`/machines/${machineNameOf(folder, hostname)}/${kind}`),
  );
  log(`Applied "${kind}" to ${hostname}.`);
}
