/**
 * Rehearses a change: brings up the base commit in a temporary lab, and then applies the target,
 * which is the stack in the working tree.
 */
import { join } from "node:path";
import { readStack } from "../../lib/config/load.ts";
import { waitFor } from "../../lib/rollout/model/wait.ts";
import { UncheckedError, UserError } from "../../lib/util/errors.ts";
import { projectRoot } from "../../lib/util/paths.ts";
import { withCni } from "../cni.ts";
import { connectToLab, type LabConnection } from "../connect.ts";
import { isRunning, machinesOf } from "../control.ts";
import { labCommand, labFolder } from "../folder.ts";
import { missingPlugins } from "../install-plugins.ts";
import { withStatus } from "../log.ts";
import {
  describeNewerTalos,
  findIgnoredSettings,
  findUnsupportedRequests,
  quotesRefusal,
} from "../newer-talos.ts";
import { prepareTools } from "../prepare.ts";
import { pulumiHomeOf } from "../pulumi.ts";
import { startLab } from "../start.ts";
import { officialTalosPluginNote } from "../up.ts";
import { type ChartUsage, provideCharts } from "./charts.ts";
import { assertChangedSince } from "./checkout.ts";
import { findBlockingBudgets, findUnrehearsedReleases } from "./findings.ts";
import { preview, up } from "./pulumi.ts";
import type { Observations, Report, Success } from "./report.ts";
import {
  chartsOf,
  type Revision,
  type RevisionOptions,
  readRevisions,
  rehearsalMirror,
} from "./revision.ts";
import { removeStorageObjects } from "./storage.ts";
import { keepLogs, rehearsalFolder, withWorkspace } from "./workspace.ts";

/** Where the rehearsed cluster gets its data. */
export type DataSource =
  | { readonly type: "none" }
  | { readonly type: "file"; readonly path: string }
  /** `takeSnapshot` saves a snapshot of the real cluster in a folder, and returns its path. */
  | { readonly type: "cluster"; takeSnapshot(folder: string): Promise<string> };

/** What to rehearse. */
export interface RehearsalOptions extends RevisionOptions {
  readonly data: DataSource;
  readonly signal: AbortSignal;
}

/** Runs a rehearsal and removes its lab. A failure is part of the report, and keeps the logs. */
export function runRehearsal(options: RehearsalOptions): Promise<Report> {
  const start = Date.now();
  // Makes the simulator exit with this process, even if it is killed.
  process.env.LAB_OWNER = String(process.pid);

  return withWorkspace(async () => {
    const observations: Observations = {};
    const outcome = await rehearse(options, observations).catch((error) =>
      outcomeOf(error, options.signal),
    );
    const machines = await runningMachines();
    const hasOfficialTalosPlugin = !missingPlugins(
      pulumiHomeOf({ standIns: Boolean(options.standIns) }),
    ).some(({ name }) => name === "talos");
    const warnings = [
      ...(observations.warnings ?? []),
      ...findIgnoredSettings(machines),
      ...(outcome.type === "failure" ? findUnsupportedRequests(machines) : []),
      ...(outcome.type === "failure" && outcome.logFolder && hasOfficialTalosPlugin
        ? [`${officialTalosPluginNote} To use the stand-ins, add --stand-ins.`]
        : []),
    ];
    return { ...observations, warnings, outcome, seconds: Math.round((Date.now() - start) / 1000) };
  });
}

const runningMachines = async () =>
  (await isRunning(rehearsalFolder)) ? machinesOf(rehearsalFolder) : [];

/** Tells a change that failed from one that the lab cannot try. */
async function outcomeOf(error: unknown, signal: AbortSignal): Promise<Report["outcome"]> {
  if (signal.aborted)
    return { type: "failure", message: "it was interrupted", logFolder: keepLogs() };
  if (!(error instanceof UserError)) throw error;
  if (error instanceof UncheckedError) return { type: "not-rehearsed", reason: error.message };

  const stop = { message: error.message, logFolder: keepLogs() };
  const refusals = findUnsupportedRequests(await runningMachines());
  const reason = refusals.find((refusal) => quotesRefusal(error.message, refusal));
  return reason ? { type: "not-rehearsed", reason, ...stop } : { type: "failure", ...stop };
}

async function rehearse(options: RehearsalOptions, observations: Observations): Promise<Success> {
  const { from, signal } = options;
  // With a snapshot file, the rehearsal tests that backup, and needs no change.
  if (options.data.type !== "file") await assertChangedSince(projectRoot, from);
  const { base, target } = await readRevisions(options);
  await assertAddressesFree(target);
  const charts = await prepare(base, target);
  signal.throwIfAborted();

  const snapshot = await getSnapshot(options.data);
  const snapshotStackSettings = target.declared.settings;
  const lab = await startLab(rehearsalFolder, {
    ...base,
    next: target.cluster,
    snapshot,
    snapshotStackSettings,
    signal,
  });
  const hasSimulatedCni = await withStatus(`Bringing up ${from}`, `Brought up ${from}`, () =>
    withCni(lab, signal, () => up(base, signal)),
  );
  observations.fidelity = {
    charts,
    newerTalos: describeNewerTalos(target.cluster),
    restored: lab.restored,
    replacedEndpoint: lab.replacedEndpoint,
    hasSimulatedCni,
    standInPlugins: lab.standInPlugins,
  };
  const connection = await connectToLab(lab, signal);
  observations.warnings = await collectWarnings(connection, target);
  const before = await machinesOf(rehearsalFolder);

  // The lab is already running, so this only updates its stack file and machines.
  await startLab(rehearsalFolder, target);
  const plan = await withStatus("Planning the change", "Planned the change", () =>
    preview(target, signal),
  );
  observations.plan = plan;
  // This follows the preview, so that the plan says what a real run would wait for.
  await removeStorageObjects(connection);
  const { changes } = await withStatus("Applying the change", "Applied the change", () =>
    up(target, signal),
  );
  const after = await machinesOf(rehearsalFolder);
  return { type: "success", plan, before, after, resources: changes };
}

async function assertAddressesFree({ cluster }: Revision): Promise<void> {
  const folder = labFolder({});
  if (!(await isRunning(folder))) return;
  const running = (await machinesOf(folder)).filter(({ stage }) => stage !== "off");
  if (!cluster.nodes.some((node) => running.some(({ address }) => address === node.address)))
    return;
  throw new UserError(
    `The lab is using the addresses that the rehearsal needs. Run: ${labCommand(folder, "stop")}`,
  );
}

/** Gets the tools and charts, and validates the target, to fail before the slow lab start. */
async function prepare(base: Revision, target: Revision): Promise<ChartUsage[]> {
  await prepareTools(rehearsalFolder, base, base.cluster, target.cluster);

  const stackFile = `Pulumi.${target.stack}.yaml`;
  await readStack(projectRoot, stackFile, { ...target.cluster });
  return withStatus("Getting the charts", "Got the charts", () =>
    provideCharts(projectRoot, rehearsalMirror, [base, target].flatMap(chartsOf)),
  );
}

async function getSnapshot(data: DataSource): Promise<string | undefined> {
  if (data.type === "none") return undefined;
  if (data.type === "file") return data.path;
  return withStatus("Taking an etcd snapshot", "Took an etcd snapshot", () =>
    data.takeSnapshot(join(rehearsalFolder, "source/backups")),
  );
}

async function collectWarnings(
  { api, context, stack }: LabConnection,
  target: Revision,
): Promise<string[]> {
  const targetReleases = chartsOf(target).map(({ release }) => release);
  return waitFor(context, "the API server", async () => [
    ...(await findBlockingBudgets(api)),
    ...findUnrehearsedReleases(stack.releases, targetReleases),
  ]);
}
