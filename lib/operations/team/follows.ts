/**
 * Holds a stack back until the stack that it follows, its *leader*, has passed the same shared files
 * and versions. Both stacks record each run when it begins, and again when it has succeeded.
 */

import { scryptSync } from "node:crypto";
import semver from "semver";
import { z } from "zod";
import { releaseKeyOf } from "../../config/apps/types.ts";
import type { Stack } from "../../config/load.ts";
import { talosVersionOf } from "../../config/node-versions.ts";
import { findPrivateFiles } from "../../config/secrets/plaintext-files.ts";
import { readProjectSettings } from "../../config/settings.ts";
import type { Action, Plan } from "../../rollout/model/plan.ts";
import { redactValues } from "../../util/redact.ts";
import { sha256 } from "../../util/strings.ts";
import { sortKeys } from "../../util/values.ts";
import { appliedRecord } from "./applied.ts";
import {
  type Doubt,
  type Entry,
  type FileItem,
  type History,
  isSameState,
  listDoubts,
  packedHistory,
  packHistory,
  type Soak,
  unpackHistory,
} from "./history.ts";
import { contentOf, readInput } from "./inputs.ts";
import type { RecordKind, StackState } from "./state.ts";

const byName = z.record(z.string(), z.string());

const finishedSchema = z.object({
  /** The digest of each file. */
  files: byName,
  /** For each file of the last change, the digest to which a revert returns. "" if it was absent. */
  before: byName,
  /** The versions of the nodes that are not paused. */
  talos: z.array(z.string()),
  kubernetes: z.string(),
  /** The chart's version, by `<namespace>/<release>`. */
  charts: byName,
  /** The older versions that have passed, in a record without `history`. */
  earlier: z.record(z.string(), z.array(z.string())).optional(),
  /** This run and the runs before it. */
  history: packedHistory.optional(),
});
/** What a stack's last successful run has applied. */
export type Finished = z.infer<typeof finishedSchema>;
type Digests = Finished["files"];

/** Format 1 has `earlier` instead of `history`. */
export const finishedFormat = { version: 2, schema: finishedSchema };
export const finishedRecord: RecordKind<Finished> = {
  type: "phoebe:index:Finished",
  format: finishedFormat,
  isTimed: true,
};

/** Returns the digests of files, and that of the settings which all stacks inherit. */
export function digestFiles(root: string, files: readonly string[]): Digests {
  const privateFiles = findPrivateFiles(root, [...files]);
  const digestOf = (file: string) => {
    const json = JSON.stringify(sortKeys(contentOf(file, readInput(root, file))));
    // The stacks share no key, so a slow hash has to protect a weak password in an ignored file.
    return privateFiles.includes(file)
      ? scryptSync(json, file, 8).toString("hex")
      : sha256(json).slice(0, 16);
  };
  // Versions are compared with the plan, and an override changes nothing on a node.
  const {
    talosVersion: _,
    kubernetesVersion: __,
    allow: ___,
    ...inherited
  } = readProjectSettings(root);
  return Object.fromEntries([
    ["Pulumi.yaml", sha256(JSON.stringify(sortKeys(inherited))).slice(0, 16)],
    ...files.map((file) => [file, digestOf(file)]),
  ]);
}

const listChanged = (before: Digests, after: Digests) =>
  Object.keys({ ...before, ...after }).filter((file) => before[file] !== after[file]);

/**
 * Returns the record of a run that succeeds, without its history.
 *
 * @param isPaused - Whether only paused nodes get a file. The run does not try such a file.
 */
export function finishedOf(
  stack: Stack,
  digests: Digests,
  previous: Finished | undefined,
  isPaused: (file: string) => boolean = () => false,
): Finished {
  const isUntried = (file: string) => isPaused(file) || isOfPausedRelease(stack, file);
  const files = Object.fromEntries([
    ...Object.entries(digests).filter(([file]) => !isUntried(file)),
    ...Object.entries(previous?.files ?? {}).filter(([file]) => isUntried(file)),
  ]);
  const charts = stack.releases.flatMap((release) => {
    const name = releaseKeyOf(release);
    const version = release.paused ? previous?.charts[name] : release.version;
    return version ? [[name, version] as const] : [];
  });
  const nodes = stack.nodes.filter(({ paused }) => !paused);
  return {
    files,
    before: previous ? revertsAfter(previous, files) : {},
    // Any setting can be a `secure:` value.
    ...redactValues({
      talos: [...new Set(nodes.map((node) => talosVersionOf(stack, node)))].sort(),
      kubernetes: stack.kubernetesVersion,
    }),
    charts: Object.fromEntries(charts),
  };
}

/** Whether a file has the chart or the values of a release that runs leave as it is. */
const isOfPausedRelease = ({ releases }: Pick<Stack, "releases">, file: string) =>
  releases.some(({ paused, files }) => paused && files?.includes(file));

/** Whether a file reaches no release but paused ones. Releases can share their `valuesFiles`. */
export const isOnlyOfPausedReleases = (stack: Pick<Stack, "releases">, file: string) =>
  isOfPausedRelease(stack, file) &&
  stack.releases.every(({ paused, files }) => paused || !files?.includes(file));

/** Returns `before` for a run with these files. Only the last change can be reverted. */
function revertsAfter(previous: Finished, files: Digests): Digests {
  const changed = listChanged(previous.files, files);
  if (changed.length === 0) return previous.before;
  // To apply a reverted change again is no revert.
  const edited = changed.filter((file) => previous.before[file] !== (files[file] ?? ""));
  return Object.fromEntries(edited.map((file) => [file, previous.files[file] ?? ""]));
}

const versionsOf = ({ talos, kubernetes, charts }: Finished): Record<string, string[]> => ({
  Talos: talos,
  Kubernetes: [kubernetes],
  ...Object.fromEntries(Object.entries(charts).map(([name, version]) => [name, [version]])),
});

/** A record that keeps its time if it is stored again. */
type Timed = Finished & { readonly storedAt?: number };

/** A history forgets older entries. */
const maxEntries = 100;
/** How many runs are remembered between two that succeed. */
const maxAttempts = 10;

/** Lists the runs up to the last successful one, and the runs that have begun since. */
function readRuns(state: StackState): { closed: Entry[]; open: Entry[] } {
  const finished = state.read(finishedRecord);
  const storedAt = state.storedAt(finishedRecord);
  const closed = (finished ? entriesIn(finished) : []).map((entry) => ({
    ...entry,
    time: entry.time ?? storedAt,
  }));
  const { attempts } = state.read(appliedRecord) ?? {};
  const begun = (attempts && unpackHistory(attempts)) || [];
  return { closed, open: begun.filter(({ run }) => run > (closed.at(-1)?.run ?? 0)) };
}

function entriesIn(finished: Finished): Entry[] {
  const { history, earlier = {}, files, before } = finished;
  if (history) return unpackHistory(history) ?? [];
  const passed = { outcome: "passed", run: 0 } as const;
  return [
    ...Object.entries(earlier).flatMap(([name, versions]) =>
      versions.map((version) => ({ ...passed, versions: { [name]: [version] } })),
    ),
    { ...passed, files, replaced: before, versions: versionsOf(finished) },
  ];
}

/** Reads a stack's history. @throws {UserError} If one of its records cannot be read. */
export function readHistory(state: StackState): History {
  const { closed, open } = readRuns(state);
  const isRunning = (entry: Entry) => state.isBusy && entry === open.at(-1);
  return [
    ...closed,
    ...open.map((entry): Entry => (isRunning(entry) ? { ...entry, outcome: "unfinished" } : entry)),
  ];
}

/**
 * Adds a run to a stack's history. A run that brings nothing new leaves both records as they are.
 *
 * @param next - The result of `finishedOf`.
 * @param run.ownFiles - The digests of the stack's settings. If a run fails with a new node, that
 *   says nothing about the shared files.
 * @param run.mayStop - Whether the run stops at a closed maintenance window.
 * @returns `attempts` to store when the run begins, and `finished` to store if it succeeds.
 */
export function recordRun(
  state: StackState,
  next: Finished,
  run: { ownFiles: Digests; hasWork: boolean; mayStop: boolean; now: number },
): { attempts?: string; finished: Timed; lastFinished?: Timed } {
  const { ownFiles, hasWork, mayStop, now } = run;
  const { closed, open } = readRuns(state);
  const [lastPass, last] = [closed.at(-1), open.at(-1) ?? closed.at(-1)];
  const files = { ...ownFiles, ...next.files };
  const attempt: Entry = {
    files,
    versions: versionsOf(next),
    outcome: mayStop ? "stopped" : "failed",
    run: (last?.run ?? 0) + Number(hasWork),
  };
  const others = open.filter((each) => !isSameState(attempt, each));
  const attempts = hasWork
    ? packHistory([...others, { ...attempt, time: Math.floor(now) }].slice(-maxAttempts))
    : state.read(appliedRecord)?.attempts;

  const isUnchanged = lastPass && open.length === 0 && isSameState(attempt, lastPass);
  const previous = state.read(finishedRecord);
  const lastFinished = previous && { ...previous, storedAt: state.storedAt(finishedRecord) };
  if (isUnchanged && !hasWork && lastFinished?.history)
    return { attempts, finished: lastFinished, lastFinished };
  const old = lastPass?.files ?? files;
  const replaced = Object.fromEntries(
    listChanged(old, files).map((file) => [file, old[file] ?? ""]),
  );
  const history = isUnchanged
    ? closed.with(-1, { ...lastPass, run: attempt.run })
    : [
        ...closed,
        ...open,
        {
          ...attempt,
          outcome: "passed",
          replaced: { ...lastPass?.replaced, ...replaced },
        } as const,
      ];
  const finished = { ...next, history: packHistory(history.slice(-maxEntries)) };
  return { attempts, finished, lastFinished };
}

/** What decides whether a run has to wait for its leader. */
export interface Following {
  readonly plan: Plan;
  /** The digests of the stack's files. */
  readonly files: Digests;
  /** Those of the stack's files, present or deleted, whose changes the plan does not list. */
  readonly isManifest: (file: string) => boolean;
  /** Whether a file does not exist in this checkout, and the stack would use it if it did. */
  readonly isLacking: (file: string) => boolean;
  /** The Talos versions of the machines to install, unless a running node has that version. */
  readonly installs: readonly string[];
  /** The Kubernetes version, if the run creates the cluster. */
  readonly createsWith?: string;
  readonly own: Finished | undefined;
  readonly soak: Soak;
  readonly leader: {
    /** The digests of the leader's files in this checkout. */
    readonly files: Digests;
    /** The releases that the leader declares in this checkout. */
    readonly releases: readonly string[];
    readonly history: History;
  };
}

const isChange = ({ type }: Action) =>
  ["install", "finish-install", "upgrade", "config"].includes(type);

/** Lists the shared files and the versions that a run would bring before its leader has passed them. */
export function listUntried(following: Following): Doubt[] {
  const { plan, files, own, leader, isManifest, soak } = following;
  const shared = listShared(following);
  const sharedFiles = shared.filter(({ file }) => own?.files[file] !== files[file]);

  // A repair may take a new file or version to an unhealthy node, but not to any other.
  const { work, shown } = plan;
  const changes = [...work.actions, ...shown.paused.flatMap(({ missing }) => missing)]
    .filter(isChange)
    .filter(({ phase }) => phase !== "repair");
  const releases = shown.releases.filter(({ effect }) => effect !== "next-install");
  const changesCluster = changes.length > 0 || work.kubernetesUpgrade || releases.length > 0;
  const brought = sharedFiles.filter(({ file }) => changesCluster || isManifest(file));
  // A stack may take its versions later than its files, so each version counts by itself.
  const groups = [brought, ...(changesCluster ? listNewVersions(following) : []).map((it) => [it])];
  return groups.flatMap((items) => listDoubts(leader.history, items, soak, shared));
}

/** Lists the files that both stacks use or lack in this checkout, except those that a run reverts. */
function listShared({ files, own, leader, isLacking }: Following): FileItem[] {
  const known = new Set(leader.history.flatMap((entry) => Object.keys(entry.files ?? {})));
  const isReverted = ({ file, digest }: FileItem) =>
    own?.files[file] !== files[file] && own?.before[file] === digest;
  const used = Object.keys({ ...own?.files, ...files });
  return [...new Set([...used, ...[...known].filter(isLacking)])]
    .filter((file) => leader.files[file] === files[file])
    .map((file) => ({ file, digest: files[file] ?? "" }))
    .filter((item) => !isReverted(item));
}

function listNewVersions({ plan, installs, createsWith, leader }: Following) {
  const { actions, kubernetesUpgrade: upgrade } = plan.work;
  const newTalos = actions.flatMap((action) =>
    action.type === "upgrade" && !action.isDowngrade && action.from !== action.to ? action.to : [],
  );
  const newKubernetes = upgrade && !upgrade.isDowngrade ? upgrade.to : createsWith;
  const goesBack = (from: string, to: string) =>
    semver.valid(from) && semver.valid(to) ? semver.lte(to, from) : from === to;
  return [
    ...[...new Set([...newTalos, ...installs])].map((version) => ({ name: "Talos", version })),
    ...(newKubernetes ? [{ name: "Kubernetes", version: newKubernetes }] : []),
    ...plan.shown.releases
      .filter(({ name, effect }) => effect !== "next-install" && leader.releases.includes(name))
      .filter(({ from, to }) => !(from && goesBack(from, to)))
      .map(({ name, to }) => ({ name, version: to })),
  ];
}
