/**
 * `npm run acceptance`: tests phoebe on spare machines, whose disks it erases. Each step changes a
 * throwaway stack, runs `pulumi up`, checks that a second run changes nothing, and verifies the
 * result with Talos and Kubernetes.
 */
import { exitCodes } from "../../cli/exit-codes.ts";
import { runCommand } from "../../cli/run-command.ts";
import { Talos } from "../../lib/clients/talos/client.ts";
import { type OpenedStack, openStack, readStack } from "../../lib/config/load.ts";
import { talosCredentials } from "../../lib/config/secrets/certificates.ts";
import { findSystemDiskLosses } from "../../lib/rollout/observe/data/install.ts";
import { ErrorCollector } from "../../lib/util/config-error.ts";
import { UserError } from "../../lib/util/errors.ts";
import { projectRoot } from "../../lib/util/paths.ts";
import { discoverMachines, type Machine } from "./machines.ts";
import { command, type Options, readSettings, type Settings } from "./options.ts";
import { formatElapsed, retry, runLogged, signal } from "./programs.ts";
import { loadProgress, newProgress, type Progress, saveProgress } from "./progress.ts";
import { type Failure, printIntroduction, printSummary } from "./report.ts";
import { prepareStack, stackFile, writePatch, writeSettings } from "./stack.ts";
import { defineSteps, type Step } from "./steps.ts";
import { checkWorkloads, hasRun, listContainers, readBootIds, verifyCluster } from "./verify.ts";
import { discoverDataDisks, readStorage } from "./volume.ts";

/** A step with the stack's complete settings at that point. */
type PlannedStep = Step & { readonly settings: Settings };

/** Short, because `pulumi up` has already waited for the cluster to be healthy. */
const verifyTimeoutSeconds = 300;

await command
  .action((addresses: string[], options: Options) => runCommand(() => main(addresses, options)))
  .parseAsync();

async function main(addresses: readonly string[], options: Options): Promise<number> {
  process.chdir(projectRoot);
  process.umask(0o077); // The run's folder holds the cluster's secrets.
  const overrides = readSettings(options.set);
  const timeoutSeconds = Number(overrides.nodeTimeout);
  if (!timeoutSeconds) throw new UserError("--set nodeTimeout: expected a number of seconds.");

  const progress = options.continue
    ? loadProgress(addresses)
    : await startRun(addresses, options, timeoutSeconds);
  const { folder, machines } = progress;
  const steps = defineSteps(progress, options);
  const plan = await planSteps(steps, await prepareStack(folder, machines, overrides));
  saveProgress(progress);

  printIntroduction(plan, progress, timeoutSeconds);
  const failure = await runSteps(plan, progress);
  printSummary(steps, progress, failure);
  if (!failure) return exitCodes.success;
  return failure.outcome === "interrupted" ? exitCodes.interrupted : exitCodes.error;
}

async function startRun(
  addresses: readonly string[],
  { disk = [], dataDisk = [] }: Options,
  timeoutSeconds: number,
): Promise<Progress> {
  const found = await discoverMachines(addresses, disk, timeoutSeconds);
  const machines = await Promise.all(found.map((each) => withEraseData(each, timeoutSeconds)));
  return newProgress(machines, await discoverDataDisks(machines, dataDisk, timeoutSeconds));
}

/** Consents to the loss of what is on a machine's install disk, which the test exists to erase. */
async function withEraseData(machine: Machine, timeoutSeconds: number): Promise<Machine> {
  const { hostname, address, installDisk } = machine;
  const { disks, contents } = await retry(`the disks of ${address}`, timeoutSeconds, () =>
    readStorage(address),
  );
  const talosOn = contents.find(({ label }) => label === "META")?.parent;
  const install = { all: disks, volumes: contents, selected: [String(installDisk)], talosOn };
  const eraseData = findSystemDiskLosses(hostname, install).map(({ name }) => name);
  return eraseData.length > 0 ? { ...machine, eraseData } : machine;
}

/** Validates the settings of every step before any machine is changed. */
async function planSteps(steps: readonly Step[], initial: Settings): Promise<PlannedStep[]> {
  const errors = new ErrorCollector();
  const plan: PlannedStep[] = [];
  for (const step of steps.filter(({ skipReason }) => !skipReason)) {
    const settings = { ...(plan.at(-1)?.settings ?? initial), ...step.settings };
    plan.push({ ...step, settings });
    await errors.collectAsync(readStack(projectRoot, stackFile, settings));
  }
  errors.throwIfAny();
  return plan;
}

/** Runs the steps that have not passed yet, until one fails. */
async function runSteps(
  plan: readonly PlannedStep[],
  progress: Progress,
): Promise<Failure | undefined> {
  for (const [index, step] of plan.entries()) {
    if (progress.passed[step.name]) continue;
    console.log(`\n${index + 1}/${plan.length} ${step.name}: ${step.description}`);
    const start = Date.now();
    const logFile = `${progress.folder}/${step.name}.log`;
    try {
      await tryBadPatch(step, progress, logFile);
      await applyStep(step, progress, logFile);
      progress.bootIds = await verifyStep(step, progress);
    } catch (error) {
      if (!(error instanceof UserError)) throw error;
      const outcome = signal.aborted ? "interrupted" : "FAILED";
      console.log(`  ${outcome} after ${formatElapsed(start)}. See ${logFile}`);
      console.log(error.message.replace(/^/gm, "  "));
      return { stepName: step.name, outcome };
    }
    progress.passed[step.name] = formatElapsed(start);
    saveProgress(progress);
  }
  return undefined;
}

function upArguments(folder: string): string[] {
  return [
    "up",
    "--stack=acceptance",
    `--config-file=${folder}/${stackFile}`,
    "--yes",
    "--skip-preview",
    "--non-interactive",
    "--color=never",
    "--suppress-outputs",
  ];
}

/** Applies a step's bad patch, if it has one, and checks that the same run rolls it back. */
async function tryBadPatch(step: PlannedStep, progress: Progress, logFile: string): Promise<void> {
  const { settings, patch, badPatch } = step;
  if (!patch || !badPatch) return;
  const { folder } = progress;
  const contract = String(settings.talosContract);
  const up = () => runLogged(logFile, "pulumi", upArguments(folder));
  // An earlier step may have been skipped, or this step interrupted.
  writeSettings(folder, settings);
  writePatch(folder, patch, contract);
  await up();

  writePatch(folder, badPatch, contract);
  const failure = await up().then(
    () => new UserError("pulumi up has accepted the bad patch."),
    (error: Error) => error,
  );
  writePatch(folder, patch, contract);
  if (!/was\s+rolled\s+back/.test(failure.message)) throw failure;
  console.log("  pulumi up failed, and reported a rollback.");
  // Verify now, because the next run would also repair a node that was not rolled back.
  await verifyStep(step, progress);
}

async function applyStep(step: PlannedStep, progress: Progress, logFile: string): Promise<void> {
  const { name, settings, patch, beforeUp, upFlags = [], afterUp } = step;
  const { folder } = progress;
  writeSettings(folder, settings);
  if (patch) writePatch(folder, patch, String(settings.talosContract));
  await beforeUp?.(settings, logFile);

  const args = upArguments(folder);
  const firstRun = await runLogged(logFile, "pulumi", [...args, ...upFlags]);
  if (afterUp) await retry(name, Number(settings.nodeTimeout), () => afterUp(logFile));
  if (step.rebootAll) await rebootAtOnce(step, progress);
  const secondRun = await runLogged(logFile, "pulumi", [...args, "--expect-no-changes"]);
  console.log(`  pulumi up took ${firstRun}. A second run took ${secondRun} and changed nothing.`);
}

/** Reboots all machines at once, and waits for the cluster to come back without any help. */
async function rebootAtOnce(step: PlannedStep, progress: Progress): Promise<void> {
  const stack = await stackOf(step);
  const nodes = step.expectedNodes ?? stack.nodes;
  const talos = new Talos(await talosCredentials(stack.bundle), signal);
  const timeoutSeconds = Number(step.settings.nodeTimeout);
  // Read the boot IDs again, so that the reboots of an interrupted attempt do not count.
  const bootIds = await retry("the boot IDs", timeoutSeconds, () => readBootIds(talos, nodes));
  const containers = await retry("the list of containers", timeoutSeconds, listContainers);

  const start = Date.now();
  const addresses = nodes.map(({ address }) => address);
  await step.rebootAll?.(addresses, talos);
  await retry("the cluster to come back", timeoutSeconds, async () => {
    await verifyCluster(stack, step, { ...progress, bootIds });
    await checkWorkloads(containers);
  });
  console.log(`  The cluster was back after ${formatElapsed(start)}.`);
}

async function stackOf({ settings }: PlannedStep): Promise<OpenedStack> {
  const declared = await readStack(projectRoot, stackFile, settings);
  return openStack(projectRoot, declared, { charts: false });
}

/** Returns the boot IDs by hostname. */
async function verifyStep(step: PlannedStep, progress: Progress): Promise<Progress["bootIds"]> {
  const stack = await stackOf(step);
  const bootIds = await retry("the cluster to match the stack", verifyTimeoutSeconds, () =>
    verifyCluster(stack, step, progress),
  );
  const versions = `Talos ${stack.talosVersion}, Kubernetes ${stack.kubernetesVersion}`;
  console.log(`  Verified ${Object.keys(bootIds).join(", ")}: ${versions}, data intact.`);
  if (hasRun("volume", step, progress)) console.log("  Read the file on each node's data volume.");
  return bootIds;
}
