/**
 * Holds a stack back until the stack that it follows, its *leader*, has ended green with the same
 * shared files and versions. Both stacks record what their last successful run has applied.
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
import { contentOf, readInput } from "./inputs.ts";
import type { RecordKind } from "./state.ts";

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
  /** The older versions that have ended green, by `Talos`, `Kubernetes` or `<namespace>/<release>`. */
  earlier: z.record(z.string(), z.array(z.string())).optional(),
});
/** What a stack's last successful run has applied. */
export type Finished = z.infer<typeof finishedSchema>;
type Digests = Finished["files"];

export const finishedFormat = { version: 1, schema: finishedSchema };
export const finishedRecord: RecordKind<Finished> = {
  type: "phoebe:index:Finished",
  format: finishedFormat,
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
 * Returns the record of a run that ends green.
 *
 * @param isPaused - Whether only paused nodes get a file. The run does not try such a file.
 */
export function finishedOf(
  stack: Stack,
  digests: Digests,
  previous: Finished | undefined,
  isPaused: (file: string) => boolean = () => false,
): Finished {
  const files = Object.fromEntries([
    ...Object.entries(digests).filter(([file]) => !isPaused(file)),
    ...Object.entries(previous?.files ?? {}).filter(([file]) => isPaused(file)),
  ]);
  const nodes = stack.nodes.filter(({ paused }) => !paused);
  const current = {
    files,
    before: previous ? revertsAfter(previous, files) : {},
    // Any setting can be a `secure:` value.
    ...redactValues({
      talos: [...new Set(nodes.map((node) => talosVersionOf(stack, node)))].sort(),
      kubernetes: stack.kubernetesVersion,
    }),
    charts: Object.fromEntries(stack.releases.map((each) => [releaseKeyOf(each), each.version])),
  };
  const earlier = Object.entries(versionsOf(current))
    .map(
      ([name, versions]) => [name, listOlder(greenVersionsOf(previous, name), versions)] as const,
    )
    .filter(([, versions]) => versions.length > 0);
  return { ...current, ...(earlier.length > 0 && { earlier: Object.fromEntries(earlier) }) };
}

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

/** Lists the versions with which a stack has ended green, and that it has not reverted. */
const greenVersionsOf = (finished: Finished | undefined, name: string) =>
  finished ? [...(finished.earlier?.[name] ?? []), ...(versionsOf(finished)[name] ?? [])] : [];

const maxEarlierVersions = 20;

const listOlder = (versions: readonly string[], current: readonly string[]) =>
  [...new Set(versions)]
    .filter((version) => semver.valid(version) && !current.includes(version))
    .filter((version) => current.some((each) => semver.valid(each) && semver.lt(version, each)))
    .slice(-maxEarlierVersions);

/** What decides whether a run has to wait for its leader. */
export interface Following {
  readonly plan: Plan;
  /** The digests of the stack's files. */
  readonly files: Digests;
  /** Those of the stack's files, present or deleted, whose changes the plan does not list. */
  readonly isManifest: (file: string) => boolean;
  /** The Talos versions of the machines to install, unless a running node has that version. */
  readonly installs: readonly string[];
  /** The Kubernetes version, if the run creates the cluster. */
  readonly createsWith?: string;
  readonly own: Finished | undefined;
  readonly leader: {
    /** The digests of the leader's files in this checkout. */
    readonly files: Digests;
    /** The releases that the leader declares in this checkout. */
    readonly releases: readonly string[];
    readonly finished: Finished | undefined;
  };
}

const isChange = ({ type }: Action) =>
  ["install", "finish-install", "upgrade", "config"].includes(type);

/** Lists the shared files and the versions that a run would bring before its leader has had them. */
export function listUntried(following: Following): string[] {
  const { plan, files, own, leader, isManifest } = following;
  const untriedFiles = listChanged(own?.files ?? {}, files).filter((file) => {
    const isShared = leader.files[file] === files[file];
    const isRevert = own?.before[file] === (files[file] ?? "");
    return isShared && !isRevert && leader.finished?.files[file] !== files[file];
  });

  // A repair may take a new file or version to an unhealthy node, but not to any other.
  const { work, shown } = plan;
  const changes = [...work.actions, ...shown.paused.flatMap(({ missing }) => missing)]
    .filter(isChange)
    .filter(({ phase }) => phase !== "repair");
  const releases = shown.releases.filter(({ effect }) => effect !== "next-install");
  const changesCluster = changes.length > 0 || work.kubernetesUpgrade || releases.length > 0;
  if (!changesCluster) return untriedFiles.filter(isManifest);
  return [...untriedFiles, ...listUntriedVersions(following)];
}

function listUntriedVersions({ plan, installs, createsWith, leader }: Following): string[] {
  const isTried = (name: string, version: string) =>
    greenVersionsOf(leader.finished, name).includes(version);
  const { actions, kubernetesUpgrade: upgrade } = plan.work;
  const newTalos = actions.flatMap((action) =>
    action.type === "upgrade" && !action.isDowngrade && action.from !== action.to ? action.to : [],
  );
  const newKubernetes = upgrade && !upgrade.isDowngrade ? upgrade.to : createsWith;
  const goesBack = (from: string, to: string) =>
    semver.valid(from) && semver.valid(to) ? semver.lte(to, from) : from === to;
  return [
    ...[...new Set([...newTalos, ...installs])]
      .filter((version) => !isTried("Talos", version))
      .map((version) => `Talos ${version}`),
    ...(newKubernetes && !isTried("Kubernetes", newKubernetes)
      ? [`Kubernetes ${newKubernetes}`]
      : []),
    ...plan.shown.releases
      .filter(({ name, effect }) => effect !== "next-install" && leader.releases.includes(name))
      .filter(({ name, from, to }) => !(from && goesBack(from, to)) && !isTried(name, to))
      .map(({ name, to }) => `${name} ${to}`),
  ];
}
