/** The checks that involve other checkouts and other stacks, and the records that they rely on. */

import { join } from "node:path";
import { currentProcess, systemClock } from "../../clients/system.ts";
import { readApps } from "../../config/apps/read.ts";
import { releaseKeyOf } from "../../config/apps/types.ts";
import { parseCluster } from "../../config/cluster.ts";
import { leaderOf, readLeaders } from "../../config/follows.ts";
import { readSettingsOffline } from "../../config/resolve-settings.ts";
import type { Cluster } from "../../config/schema.ts";
import { readProjectSettings } from "../../config/settings.ts";
import { applyOverrides, type Finding } from "../../rollout/model/finding.ts";
import { createsCluster, impactOf, type Plan } from "../../rollout/model/plan.ts";
import { runningNodes } from "../../rollout/observe/running.ts";
import { overridesOf } from "../../rollout/plan/sources.ts";
import { attempt, UserError } from "../../util/errors.ts";
import { runGit } from "../../util/git.ts";
import { projectRoot } from "../../util/paths.ts";
import { exists } from "../../util/reader.ts";
import type { PlannedStack } from "../plan-stack.ts";
import {
  type Applied,
  appliedRecord,
  lastAppliedIn,
  listChangedPaths,
  nothingApplied,
  openCheckout,
  selectReverted,
} from "./applied.ts";
import {
  digestFiles,
  type Finished,
  type Following,
  finishedOf,
  finishedRecord,
  isOnlyOfPausedReleases,
  listUntried,
  readHistory,
  recordRun,
} from "./follows.ts";
import { type InputFiles, lackingFileTest, listInputFiles, pausedFileTest } from "./inputs.ts";
import { refuseUntried } from "./refuse-untried.ts";
import { emptyState, recordsIn, type StackState, type StateReader } from "./state.ts";

/** What the team's checks say about a plan. */
export interface TeamVerdict {
  /** With the user's overrides applied. */
  readonly findings: readonly Finding[];
  readonly records: {
    readonly applied?: Applied;
    readonly finished?: Finished;
    /** What a run that leaves work undone stores instead of `finished`. */
    readonly lastFinished?: Finished;
  };
  /** Whether the run only takes back the last change. */
  readonly isRevert: boolean;
  /** The workloads that such a run restarts even while no maintenance window is open. */
  readonly revertedObjects?: readonly string[];
}

interface RunOptions {
  /** Whether the run stops at a closed maintenance window. */
  readonly keepsToWindows?: boolean;
}

/**
 * Begins to read Pulumi's state, so that this overlaps with reading the cluster.
 *
 * @returns A function that judges a plan. It throws a `UserError` if the stack's own state cannot be
 *   read.
 */
export function startChecks(name: string, cluster: Cluster, readState: StateReader) {
  const startReading = async (stack: string) => {
    const state = await readState(stack);
    return state instanceof UserError ? state : recordsIn(state);
  };
  const leader = leaderOf(cluster.follows);
  const inputs = listInputFiles(projectRoot, cluster);
  const stackFiles = listStackFiles(name);
  const hasCommit = runGit(projectRoot, "rev-parse", "--verify", "HEAD").status === 0;
  const isFollowed = [...readLeaders(projectRoot).values()].includes(name);
  const ownState = hasCommit || leader || isFollowed ? startReading(name) : emptyState;
  const leaderState = leader ? startReading(leader.stack) : emptyState;

  return async (planned: PlannedStack, options: RunOptions = {}): Promise<TeamVerdict> => {
    const state = await ownState;
    if (state instanceof UserError) throw state;
    const stored = state.read(appliedRecord);
    const { findings, applied, ...revert } = hasCommit
      ? withWaiting(checkCheckout(planned, inputs, stackFiles, stored), planned, options)
      : { findings: [], applied: undefined, isRevert: false };
    const allowed = overridesOf(planned);
    if (!leader && !isFollowed)
      return { findings: applyOverrides(findings, allowed), records: { applied }, ...revert };

    const own = state.read(finishedRecord);
    const brought = inputs.all.filter((file) => !isOnlyOfPausedReleases(planned.stack, file));
    const files = digestFiles(projectRoot, brought);
    const next = finishedOf(planned.stack, files, own, pausedFileTest(projectRoot, cluster));
    const changesManifest = Object.keys({ ...own?.files, ...next.files }).some(
      (file) => manifestTest(inputs)(file) && own?.files[file] !== next.files[file],
    );
    const { finished, lastFinished, attempts } = recordRun(state, next, {
      ownFiles: digestFiles(projectRoot, stackFiles),
      hasWork: hasWork(planned.plan) || changesManifest,
      mayStop: Boolean(options.keepsToWindows) && !revert.isRevert,
      now: systemClock.now(),
    });
    const follower = { name, own, files, stored, isLacking: lackingFileTest(projectRoot, cluster) };
    const ofLeader = leader
      ? checkLeader(planned, inputs, { ...follower, leader }, await leaderState)
      : [];
    return {
      findings: applyOverrides([...findings, ...ofLeader], allowed),
      records: {
        applied: attempts ? { ...(applied ?? nothingApplied), attempts } : applied,
        finished,
        lastFinished,
      },
      ...revert,
    };
  };
}

/** Lists the files that have the stack's settings. */
function listStackFiles(name: string): string[] {
  const hasDefaults = Object.keys(readProjectSettings(projectRoot)).length > 0;
  return [
    ...(process.env.PULUMI_OPTION_CONFIG_FILE ? [] : [`Pulumi.${name}.yaml`]),
    ...(hasDefaults ? ["Pulumi.yaml"] : []),
  ].filter((file) => exists(join(projectRoot, file)));
}

/** Whether a file may hold objects. The apps no longer list a file that was deleted. */
const manifestTest =
  ({ all, manifests }: InputFiles) =>
  (file: string) =>
    manifests.includes(file) || (!all.includes(file) && /\/(manifests|after)\//.test(file));

const hasWork = ({ work, shown }: Plan) =>
  work.actions.some(({ type }) => type !== "verify") ||
  work.kubernetesUpgrade !== undefined ||
  shown.releases.some(({ effect }) => effect !== "next-install");

type CheckoutVerdict = Omit<TeamVerdict, "records"> & { readonly applied?: Applied };

/** Adds the workloads that a run leaves for a window to its record. */
function withWaiting(
  verdict: CheckoutVerdict,
  { closedWindow }: PlannedStack,
  { keepsToWindows }: RunOptions,
): CheckoutVerdict {
  if (!verdict.applied) return verdict;
  const { waiting: _, ...applied } = verdict.applied;
  const restarted = (keepsToWindows && closedWindow?.restartedObjects) || [];
  const waiting = restarted.filter((name) => !verdict.revertedObjects?.includes(name));
  return { ...verdict, applied: waiting.length > 0 ? { ...applied, waiting } : applied };
}

function checkCheckout(
  { plan, stack, closedWindow }: PlannedStack,
  inputs: InputFiles,
  stackFiles: readonly string[],
  stored: Applied | undefined,
): CheckoutVerdict {
  // A run without work starts no record, so that it shows no change.
  if (!stored && !hasWork(plan)) return { findings: [], isRevert: false };

  const { k8saggregator, etcd } = stack.bundle.certs;
  const keys = { aggregator: k8saggregator.key, etcd: etcd.key };
  const files = { ...inputs, all: [...stackFiles, ...inputs.all] };
  const { checkout, previous } = openCheckout(projectRoot, files, keys, stored);
  const { record, changed } = checkout.record(previous, currentProcess().name);
  if (!hasWork(plan) && !changed.some(manifestTest(inputs)))
    return { findings: [], applied: previous, isRevert: false };
  const { actions, kubernetesUpgrade } = plan.work;
  const isRevert = !kubernetesUpgrade && checkout.onlyReverts(record, actions, inputs.schematics);
  const restarted = (isRevert && closedWindow?.restartedObjects) || [];
  return {
    findings: checkout.findUndone(previous, listChangedPaths(actions)),
    applied: record,
    isRevert,
    revertedObjects: selectReverted(restarted, record, previous, manifestTest(inputs)),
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

interface Follower extends Pick<Following, "own" | "files" | "isLacking"> {
  readonly name: string;
  readonly leader: { readonly stack: string; readonly seconds: number };
  readonly stored: Applied | undefined;
}

function checkLeader(
  { plan, declared, observed }: PlannedStack,
  inputs: InputFiles,
  { name, leader: { stack, seconds }, own, files, stored, isLacking }: Follower,
  state: StackState | UserError,
): Finding[] {
  const leader = attempt(() => readLeader(stack, plan.shown.releases.length > 0));
  // If the leader's files are invalid, everything may be shared. A revert or a repair still passes.
  const everything = { files, releases: plan.shown.releases.map((each) => each.name) };
  const running = runningNodes(declared, observed).map((each) => each.observedNode.talosVersion);
  const installed = plan.work.actions.filter((action) => impactOf(action) === "install");
  const soak = { seconds, now: systemClock.now() };
  const doubts = listUntried({
    plan,
    files,
    isManifest: manifestTest(inputs),
    isLacking,
    installs: declared.nodes
      .filter((node) => installed.some(({ hostname }) => hostname === node.hostname))
      .map(({ talosVersion }) => talosVersion)
      .filter((version) => !running.includes(version)),
    createsWith: createsCluster(plan.work) ? declared.kubernetesVersion : undefined,
    own,
    soak,
    leader: {
      ...(leader instanceof UserError ? everything : leader),
      history: state instanceof UserError ? [] : readHistory(state),
    },
  });
  if (doubts.length === 0) return [];
  return [
    refuseUntried(doubts, {
      follower: name,
      leader: stack,
      soak,
      lastApplied: lastAppliedIn(stored),
      stateError: state instanceof UserError ? state : undefined,
      filesError: leader instanceof UserError ? leader : undefined,
    }),
  ];
}
