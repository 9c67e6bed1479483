/**
 * Provides the lab's Helm charts. The stand-ins in `lab/charts` replace the real charts of the same
 * names, so that tests behave the same with and without internet access.
 */
import { execFileSync } from "node:child_process";
import {
  cpSync,
  existsSync,
  globSync,
  readFileSync,
  rmSync,
  statSync,
  writeFileSync,
} from "node:fs";
import { join } from "node:path";
import { parse, stringify } from "yaml";
import { fetchArchive } from "../lib/config/apps/charts.ts";
import { readApps } from "../lib/config/apps/read.ts";
import type { Release } from "../lib/config/apps/types.ts";
import type { Cluster } from "../lib/config/schema.ts";
import type { Settings } from "../lib/config/settings.ts";
import { writeAtomically } from "../lib/util/files.ts";
import { packageRoot, projectRoot } from "../lib/util/paths.ts";

/** The folder of chart archives that a project's labs share: their default `chartMirror`. */
export const sharedMirror = ".lab/charts";

const standInFolder = (chart: string) => join(packageRoot, "lab/charts", chart);

/** Whether the lab has a stand-in for the chart with this name. */
const hasStandIn = (chart: string) => existsSync(standInFolder(chart));

/** The path of a release's chart archive in a mirror folder. */
const mirrorPath = (mirror: string, { chart, version }: Release) =>
  join(mirror, `${chart}-${version}.tgz`);

/** Fills the shared mirror, if the stack uses it. Charts without a stand-in are downloaded. */
export async function packCharts(
  { apps, chartMirror }: Cluster,
  userSettings: Settings,
): Promise<void> {
  if (chartMirror !== sharedMirror) return;
  const mirror = join(projectRoot, sharedMirror);
  for (const release of readApps(projectRoot, apps).releases) {
    const source = String(userSettings.chartMirror ?? release.repository);
    const archive = mirrorPath(mirror, release);
    if (!hasStandIn(release.chart))
      writeAtomically(archive, await fetchArchive(projectRoot, source, release));
    else if (isOutdated(archive, standInFolder(release.chart))) packStandIn(mirror, release);
  }
}

function isOutdated(archive: string, source: string): boolean {
  const packedAt = existsSync(archive) ? statSync(archive).mtimeMs : 0;
  return globSync(join(source, "**")).some((file) => statSync(file).mtimeMs >= packedAt);
}

/** Packs a chart's stand-in under the release's version. */
export function packStandIn(mirror: string, release: Release): void {
  const { chart, version } = release;
  const source = standInFolder(chart);
  const archive = mirrorPath(mirror, release);
  const staging = `${archive}.${process.pid}`;
  try {
    cpSync(source, join(staging, chart), { recursive: true });
    const metadataFile = join(staging, chart, "Chart.yaml");
    const metadata = parse(readFileSync(metadataFile, "utf8"));
    writeFileSync(metadataFile, stringify({ appVersion: version, ...metadata, version }));
    writeAtomically(archive, execFileSync("tar", ["-cz", "-C", staging, chart]));
  } finally {
    rmSync(staging, { recursive: true, force: true });
  }
}
