/** The checks that involve other checkouts and other stacks, and the records that they rely on. */

import * as pulumi from "@pulumi/pulumi";
import { findUserCommand } from "../../lib/clients/pulumi-process.ts";
import { currentProcess } from "../../lib/clients/system.ts";
import { readApps } from "../../lib/config/apps/read.ts";
import { releaseKeyOf } from "../../lib/config/apps/types.ts";
import { parseCluster } from "../../lib/config/cluster.ts";
import { readLeaders } from "../../lib/config/follows.ts";
import { readSettingsOffline } from "../../lib/config/resolve-settings.ts";
import type { Cluster } from "../../lib/config/schema.ts";
import { readProjectSettings } from "../../lib/config/settings.ts";
import type { PlannedStack } from "../../lib/operations/plan-stack.ts";
import {
  type Applied,
  appliedRecord,
  listChangedPaths,
  openCheckout,
} from "../../lib/operations/team/applied.ts";
import {
  digestFiles,
  type Finished,
  type Following,
  finishedOf,
  finishedRecord,
  listUntried,
} from "../../lib/operations/team/follows.ts";
import {
  type InputFiles,
  listInputFiles,
  pausedFileTest,
} from "../../lib/operations/team/inputs.ts";
import { type RecordReader, readRecords } from "../../lib/operations/team/state.ts";
import { formatFinding } from "../../lib/rollout/format/plan.ts";
import {
  applyOverrides,
  type Finding,
  refusal,
  warning,
  withSeverity,
} from "../../lib/rollout/model/finding.ts";
import { createsCluster, impactOf } from "../../lib/rollout/model/plan.ts";
import { runningNodes } from "../../lib/rollout/observe/running.ts";
import { allowedNamesOf } from "../../lib/rollout/plan/sources.ts";
import { repair } from "../../lib/rollout/stop/remedy.ts";
import { attempt, UserError } from "../../lib/util/errors.ts";
import { listFiles, runGit } from "../../lib/util/git.ts";
import { oneLine } from "../../lib/util/lines.ts";
import { projectRoot } from "../../lib/util/paths.ts";
import { abbreviate } from "../../lib/util/strings.ts";
import { log, saveWait } from "./log.ts";

/** Adds refusals and the run's records to a plan, and prints warnings. */
export type TeamCheck = (planned: PlannedStack) => Promise<PlannedStack>;

/**
 * Begins to read Pulumi's state, so that this overlaps with reading the cluster.
 *
 * @returns A function that judges a plan. It throws a `UserError` if the state cannot be read.
 */
export function startTeamChecks(cluster: Cluster): TeamCheck {
  const name = pulumi.getStack();
  const { follows } = cluster;
  const inputs = listInputFiles(projectRoot, cluster);
  const versioned = listVersioned(inputs);
  const isFollowed = [...readLeaders(projectRoot).values()].includes(name);
  const none: RecordReader = () => undefined;
  const ownState = versioned.length > 0 || follows || isFollowed ? startReading(name) : none;
  const leaderState = follows ? startReading(follows) : none;

  return async (planned) => {
    const read = await ownState;
    if (read instanceof UserError) throw read;
    const { findings, applied, isRevert } = checkCheckout(
      planned,
      inputs,
      versioned,
      read(appliedRecord),
    );
    let finished: Finished | undefined;
    if (follows || isFollowed) {
      const own = read(finishedRecord);
      const files = digestFiles(projectRoot, inputs.all);
      finished = finishedOf(planned.stack, files, own, pausedFileTest(projectRoot, cluster));
      const state = { own, files, leader: await leaderState };
      if (follows) findings.push(...checkLeader(planned, inputs, follows, state));
    }
    const allowed = { allow: allowedNamesOf(planned), allowedForRun: planned.allowedForRun };
    const judged = applyOverrides(findings, allowed);
    for (const each of withSeverity("warning", judged)) log("warn", formatFinding(each));
    const { plan } = planned;
    const refusals = [...plan.prevented.refusals, ...withSeverity("refusal", judged)];
    if (refusals.length > 0 && refusals.every(({ check }) => check === "follows"))
      saveWait("leader");
    const prevented = { ...plan.prevented, refusals };
    // A revert does not wait for a maintenance window.
    const stack = isRevert ? { ...planned.stack, maintenance: undefined } : planned.stack;
    return { ...planned, stack, plan: { ...plan, prevented }, records: { applied, finished } };
  };
}

function startReading(stack: string): Promise<RecordReader | UserError> {
  const organization = pulumi.getOrganization();
  // A self-managed backend has no organizations, and older ones accept no qualified name.
  const prefix = organization === "organization" ? "" : `${organization}/${pulumi.getProject()}/`;
  return readRecords(projectRoot, prefix + stack).catch(
    ({ message }: Error) =>
      new UserError(`Cannot read the state of the stack ${stack}: ${message}`),
  );
}

/** Lists the stack's files that git does not ignore. Empty before the repository's first commit. */
function listVersioned({ all }: InputFiles): string[] {
  if (runGit(projectRoot, "rev-parse", "--verify", "HEAD").status !== 0) return [];
  const hasDefaults = Object.keys(readProjectSettings(projectRoot)).length > 0;
  const files = [
    ...(process.env.PULUMI_OPTION_CONFIG_FILE ? [] : [`Pulumi.${pulumi.getStack()}.yaml`]),
    ...(hasDefaults ? ["Pulumi.yaml"] : []),
    ...all,
  ];
  const paths = files.map((file) => `:(literal)${file}`);
  const known = new Set(
    files.length > 0
      ? listFiles(projectRoot, "--cached", "--others", "--exclude-standard", "--", ...paths)
      : [],
  );
  return files.filter((file) => known.has(file));
}

/** Whether a file may hold objects. The apps no longer list a file that was deleted. */
const manifestTest =
  ({ all, manifests }: InputFiles) =>
  (file: string) =>
    manifests.includes(file) || (!all.includes(file) && /\/(manifests|after)\//.test(file));

function checkCheckout(
  { plan: { work, shown }, stack }: PlannedStack,
  inputs: InputFiles,
  versioned: readonly string[],
  stored: Applied | undefined,
): { findings: Finding[]; applied?: Applied; isRevert?: boolean } {
  const hasWork =
    work.actions.some(({ type }) => type !== "verify") ||
    work.kubernetesUpgrade !== undefined ||
    shown.releases.some(({ effect }) => effect !== "next-install");
  // A run without work starts no record, so that it shows no change.
  if (versioned.length === 0 || (!stored && !hasWork)) return { findings: [] };

  const isManifest = manifestTest(inputs);
  const { k8saggregator, etcd } = stack.bundle.certs;
  const keys = { aggregator: k8saggregator.key, etcd: etcd.key };
  const files = { ...inputs, all: versioned };
  const { checkout, previous } = openCheckout(projectRoot, files, keys, stored);
  const { record, changed } = checkout.record(previous, currentProcess().name);
  if (!hasWork && !changed.some(isManifest)) return { findings: [], applied: previous };
  return {
    findings: checkout.findUndone(previous, listChangedPaths(work.actions)),
    applied: record,
    isRevert:
      !work.kubernetesUpgrade && checkout.onlyReverts(record, work.actions, inputs.schematics),
  };
}

/** Reads what the leader declares in this checkout. */
function readLeader(name: string, withReleases: boolean) {
  const cluster = parseCluster(readSettingsOffline(`Pulumi.${name}.yaml`).settings);
  return {
    files: digestFiles(projectRoot, listInputFiles(projectRoot, cluster).all),
    releases: withReleases ? readApps(projectRoot, cluster.apps).releases.map(releaseKeyOf) : [],
  };
}

function checkLeader(
  { plan, declared, observed }: PlannedStack,
  inputs: InputFiles,
  name: string,
  state: { own?: Finished; files: Following["files"]; leader: RecordReader | UserError },
): Finding[] {
  const leader = attempt(() => readLeader(name, plan.shown.releases.length > 0));
  // If the leader's files are invalid, everything may be shared. A revert or a repair still passes.
  const everything = { files: state.files, releases: plan.shown.releases.map((each) => each.name) };
  const running = runningNodes(declared, observed).map((each) => each.observedNode.talosVersion);
  const installed = plan.work.actions.filter((action) => impactOf(action) === "install");
  const untried = listUntried({
    plan,
    files: state.files,
    isManifest: manifestTest(inputs),
    installs: declared.nodes
      .filter((node) => installed.some(({ hostname }) => hostname === node.hostname))
      .map(({ talosVersion }) => talosVersion)
      .filter((version) => !running.includes(version)),
    createsWith: createsCluster(plan.work) ? declared.kubernetesVersion : undefined,
    own: state.own,
    leader: {
      ...(leader instanceof UserError ? everything : leader),
      finished: state.leader instanceof UserError ? undefined : state.leader(finishedRecord),
    },
  });
  if (untried.length === 0) return [];

  const cause = [
    ...(state.leader instanceof UserError ? [state.leader.message] : []),
    ...(leader instanceof UserError ? [`The files of ${name} are invalid: ${leader.message}`] : []),
  ]
    .map((text) => `. ${oneLine(text)}`)
    .join("");
  const message = `${pulumi.getStack()} follows ${name}, which has not ended green with ${abbreviate(untried)}${cause}`;
  const first = repair(
    `Apply the same files and versions to the stack ${name} first. Its paused nodes do not count.`,
  );
  // A pull request is previewed before any stack has its changes, and has to save its plan.
  const isPreview = findUserCommand()?.subcommand === "preview";
  return [isPreview ? warning(message, first) : refusal("follows", message, first)];
}
