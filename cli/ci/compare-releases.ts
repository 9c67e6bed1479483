/** Compares the declared releases with those of another commit, without a cluster or secrets. */
import { existsSync } from "node:fs";
import { join, resolve } from "node:path";
import { isDeepStrictEqual } from "node:util";
import { readPlainYaml } from "../../lib/config/apps/files.ts";
import { readApps } from "../../lib/config/apps/read.ts";
import { identityOf, type Release, releaseKeyOf } from "../../lib/config/apps/types.ts";
import { parseCluster } from "../../lib/config/cluster.ts";
import type { Stack } from "../../lib/config/load.ts";
import { readSettingsOffline, type StackRef } from "../../lib/config/resolve-settings.ts";
import { compareObjects, describeObject } from "../../lib/releases/diff.ts";
import { fetchAll } from "../../lib/releases/rebuild/check.ts";
import { hookOf, renderSources } from "../../lib/releases/rebuild/sources.ts";
import { projectRoot } from "../../lib/util/paths.ts";
import { withCheckout } from "../render-diff.ts";
import { namedOrAllStacks } from "../select-stack.ts";
import { readStackOffline } from "../stack.ts";
import type { ReleaseDiff } from "./release-diff.ts";

/** Returns the releases of all stacks that differ from a commit. No other release is rendered. */
export function compareReleases(commit: string): Promise<ReleaseDiff[]> {
  return withCheckout(commit, async (baseRoot, _folder, signal) => {
    const diffs: ReleaseDiff[] = [];
    for (const ref of namedOrAllStacks(undefined))
      diffs.push(...(await compareStack(ref, baseRoot)));
    signal.throwIfAborted();
    return diffs;
  });
}

async function compareStack(ref: StackRef, baseRoot: string): Promise<ReleaseDiff[]> {
  const [old, next] = [readReleases(baseRoot, ref), readReleases(projectRoot, ref)];
  const changed = [...new Map([...old, ...next])].filter(
    ([key]) => !isDeepStrictEqual(inputsOf(old.get(key)), inputsOf(next.get(key))),
  );
  if (changed.length === 0) return [];

  const { stack } = await readStackOffline(ref);
  // If the mirror is committed, only the other commit may have the old archive.
  const hasMirror = stack.chartMirror && existsSync(resolve(baseRoot, stack.chartMirror));
  const diffs: ReleaseDiff[] = [];
  for (const [key, release] of changed) {
    const [before, after] = [old.get(key), next.get(key)];
    diffs.push({
      name: `${ref.name}/${key}`,
      chart: release.chart,
      from: before?.version,
      to: after?.version,
      changesValues: !!before && !isDeepStrictEqual(before.values, release.values),
      lifecycle: after && usesHelmRelease(after) ? "flux" : release.lifecycle,
      objects: after
        ? await listChanges(stack, hasMirror ? baseRoot : projectRoot, before, after)
        : [],
    });
  }
  return diffs;
}

function readReleases(root: string, { file }: StackRef): Map<string, Release> {
  if (!existsSync(join(root, file))) return new Map();
  const { apps } = parseCluster(readSettingsOffline(file, root).settings);
  return new Map(readApps(root, apps).releases.map((release) => [releaseKeyOf(release), release]));
}

/** Returns the settings that decide what a release installs. */
function inputsOf(release: Release | undefined) {
  if (!release) return undefined;
  const { repository, chart, version, manifestDigest, values, lifecycle, options } = release;
  return { repository, chart, version, manifestDigest, values, lifecycle, options };
}

const usesHelmRelease = ({ folder }: Release) =>
  "helmRelease" in readPlainYaml(projectRoot, join(folder, "release.yaml"));

async function listChanges(
  stack: Stack,
  oldChartRoot: string,
  before: Release | undefined,
  after: Release,
): Promise<ReleaseDiff["objects"]> {
  const next = await renderAlone(projectRoot, stack, after);
  if (!next) return undefined;
  const old = before ? await renderAlone(oldChartRoot, stack, before) : [];
  if (!old) return undefined;

  // Without a cluster, a chart generates new certificates and passwords at each rendering.
  const { namespace } = after;
  const again = (before && (await renderAlone(projectRoot, stack, after))) ?? next;
  const generated = compareObjects(next, again, namespace).map(({ object }) => identityOf(object));
  return compareObjects(old, next, namespace).map(({ type, object }) => ({
    type: type !== "creates" && generated.includes(identityOf(object)) ? "generated" : type,
    name: describeObject(object, namespace),
  }));
}

/** Returns a release's objects without its hooks, or undefined if it cannot be rendered. */
async function renderAlone(root: string, stack: Stack, release: Release) {
  const alone = { ...stack, releases: [release] };
  const sources = await renderSources(alone, await fetchAll(root, alone));
  const source = sources.find(({ type }) => type === "release");
  return source?.state === "known" ? source.objects.filter((each) => !hookOf(each)) : undefined;
}
