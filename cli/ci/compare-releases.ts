/** Compares the declared apps with those of another commit, without a cluster or secrets. */
import { existsSync } from "node:fs";
import { join, resolve } from "node:path";
import { isDeepStrictEqual } from "node:util";
import { archiveNameOf } from "../../lib/config/apps/charts.ts";
import { readPlainYaml } from "../../lib/config/apps/files.ts";
import { readApps } from "../../lib/config/apps/read.ts";
import { type Apps, identityOf, type Release, releaseKeyOf } from "../../lib/config/apps/types.ts";
import { unevaluatedReleasesIn } from "../../lib/config/apps/unevaluated.ts";
import { parseCluster } from "../../lib/config/cluster.ts";
import type { Stack } from "../../lib/config/load.ts";
import { readSettingsOffline, type StackRef } from "../../lib/config/resolve-settings.ts";
import { compareObjects, describeObject } from "../../lib/releases/diff.ts";
import { fetchAll } from "../../lib/releases/rebuild/check.ts";
import { kindsDefinedBy } from "../../lib/releases/rebuild/kinds.ts";
import { hookOf, objectsOf, renderSources } from "../../lib/releases/rebuild/sources.ts";
import { findGitRoot, isInside, unchangedSince } from "../../lib/util/git.ts";
import { projectRoot } from "../../lib/util/paths.ts";
import { readExternalFile } from "../../lib/util/reader.ts";
import { withCheckout } from "../render-diff.ts";
import { namedOrAllStacks } from "../select-stack.ts";
import { readStackOffline } from "../stack.ts";
import type { ManifestDiff, ReleaseDiff } from "./release-diff.ts";

/** The commit that the working tree is compared with. */
interface Base {
  /** The project's folder in a checkout of that commit. */
  readonly root: string;
  /** Whether a path in the working tree is unchanged since that commit. */
  readonly isUnchanged: (path: string) => boolean;
}

/** Returns the releases and manifests that differ from a commit. */
export function compareReleases(
  commit: string,
): Promise<{ diffs: ReleaseDiff[]; manifests: ManifestDiff[] }> {
  return withCheckout(commit, async (root, _folder, signal) => {
    const base = { root, isUnchanged: unchangedSince(projectRoot, commit) };
    const diffs: ReleaseDiff[] = [];
    const manifests: ManifestDiff[] = [];
    for (const ref of namedOrAllStacks(undefined)) {
      const [before, after] = [readAppsOf(root, ref), readAppsOf(projectRoot, ref)];
      // A release that cannot be evaluated in one commit is neither new nor removed.
      const unknown = [before, after].flatMap((apps) => (apps ? unevaluatedReleasesIn(apps) : []));
      const comparable = (apps: Apps | undefined) => releasesIn(apps, unknown.map(releaseKeyOf));
      diffs.push(...(await compareStack(ref, base, comparable(before), comparable(after))));
      const objects = compareObjects(manifestsIn(before), manifestsIn(after), "default").map(
        ({ type, object }) => ({ type, name: describeObject(object, "default") }),
      );
      if (objects.length > 0) manifests.push({ stack: ref.name, objects });
    }
    signal.throwIfAborted();
    return { diffs, manifests };
  });
}

async function compareStack(
  ref: StackRef,
  base: Base,
  old: ReadonlyMap<string, Release>,
  next: ReadonlyMap<string, Release>,
): Promise<ReleaseDiff[]> {
  const [oldMirror, mirror] = [base.root, projectRoot].map(
    (root) => readCluster(root, ref)?.chartMirror,
  );
  const changed = [...new Map([...old, ...next])].filter(
    ([key, release]) =>
      !isDeepStrictEqual(inputsOf(old.get(key)), inputsOf(next.get(key))) ||
      oldMirror !== mirror ||
      (mirror && hasOtherArchive(base, join(mirror, archiveNameOf(release)))),
  );
  if (changed.length === 0) return [];

  const { stack } = await readStackOffline(ref);
  const sources = await renderSources(stack, await fetchAll(projectRoot, stack));
  // A chart may render an object, such as a ServiceMonitor, only if another release has its CRD.
  const render = (root: string, chartMirror: string | undefined, release: Release) => {
    const others = sources.filter(
      (source) =>
        source.type !== "release" || releaseKeyOf(source.release) !== releaseKeyOf(release),
    );
    const kinds = kindsDefinedBy(others.flatMap(objectsOf));
    return renderAlone(root, { ...stack, chartMirror }, release, kinds);
  };
  const renderNew: Render = (release) => render(projectRoot, stack.chartMirror, release);
  const renderOld: Render = (release) => {
    // If the mirror is committed, only the other commit may have the old archive. An archive that
    // this commit has supplied must not be compared with itself.
    const archive = oldMirror && join(oldMirror, archiveNameOf(release));
    const usesBase =
      archive && (existsSync(resolve(base.root, archive)) || hasOtherArchive(base, archive));
    const root = usesBase ? base.root : projectRoot;
    return render(root, oldMirror, release);
  };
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
      objects: after ? await listChanges(renderOld, renderNew, before, after) : [],
    });
  }
  return diffs;
}

const readCluster = (root: string, { file }: StackRef) =>
  existsSync(join(root, file)) ? parseCluster(readSettingsOffline(file, root).settings) : undefined;

function readAppsOf(root: string, ref: StackRef): Apps | undefined {
  const folders = readCluster(root, ref)?.apps;
  return folders ? readApps(root, folders) : undefined;
}

const releasesIn = (apps: Apps | undefined, except: readonly string[]): Map<string, Release> =>
  new Map(
    apps?.releases
      .map((release) => [releaseKeyOf(release), release] as const)
      .filter(([key]) => !except.includes(key)),
  );

/** Lists the objects of the plain manifests, except those that are read from Flux's files. */
const manifestsIn = (apps: Apps | undefined) =>
  apps?.manifests.flatMap(({ createOnly, objects }) => (createOnly ? [] : objects)) ?? [];

/** Whether an archive in a committed `chartMirror` is new, or differs from the other commit's. */
function hasOtherArchive(base: Base, archive: string): boolean {
  const [old, next] = [resolve(base.root, archive), resolve(projectRoot, archive)];
  if (!isInside(findGitRoot(projectRoot), next) || !existsSync(next)) return false;
  // The other commit's checkout also lacks submodules and ignored files.
  if (!existsSync(old)) return !base.isUnchanged(next);
  return !readExternalFile(old).equals(readExternalFile(next));
}

/** Returns the settings that decide what a release installs. */
function inputsOf(release: Release | undefined) {
  if (!release) return undefined;
  const { repository, chart, version, manifestDigest, values, lifecycle, options } = release;
  return { repository, chart, version, manifestDigest, values, lifecycle, options };
}

const usesHelmRelease = ({ folder }: Release) =>
  "helmRelease" in readPlainYaml(projectRoot, join(folder, "release.yaml"));

type Render = (release: Release) => ReturnType<typeof renderAlone>;

async function listChanges(
  renderOld: Render,
  renderNew: Render,
  before: Release | undefined,
  after: Release,
): Promise<ReleaseDiff["objects"]> {
  const next = await renderNew(after);
  if (!next) return undefined;
  const old = before ? await renderOld(before) : [];
  if (!old) return undefined;

  // Without a cluster, a chart generates new certificates and passwords at each rendering.
  const { namespace } = after;
  const again = (before && (await renderNew(after))) ?? next;
  const generated = compareObjects(next, again, namespace).map(({ object }) => identityOf(object));
  // Helm deletes nothing when a chart drops a hook.
  return compareObjects(old, next, namespace)
    .filter(({ type, object }) => type !== "deletes" || !hookOf(object))
    .map(({ type, object }) => ({
      type: type !== "creates" && generated.includes(identityOf(object)) ? "generated" : type,
      name: `${hookOf(object) ? "the hook " : ""}${describeObject(object, namespace)}`,
    }));
}

/** Returns a release's objects and hooks, or undefined if it cannot be rendered. */
async function renderAlone(root: string, stack: Stack, release: Release, kinds: readonly string[]) {
  const alone = { ...stack, releases: [release] };
  const sources = await renderSources(alone, await fetchAll(root, alone), kinds);
  const source = sources.find(({ type }) => type === "release");
  if (source?.state !== "known") return undefined;
  return [...source.objects.filter((each) => !hookOf(each)), ...(source.hooks ?? [])];
}
