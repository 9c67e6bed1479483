/** Provides a rehearsal's charts: the real ones, or the stand-ins in `lab/charts`. */

import { httpFetch } from "../../lib/clients/net/http.ts";
import { fetchArchive } from "../../lib/config/apps/charts.ts";
import type { Release } from "../../lib/config/apps/types.ts";
import { UserError } from "../../lib/util/errors.ts";
import { writeAtomically } from "../../lib/util/files.ts";
import { hasStandIn, mirrorPath, packStandIn } from "../chart-mirror.ts";

/** A chart that is needed before or after the change. */
export interface ChartRequest {
  readonly release: Release;
  /** A repository URL, or a folder of archives relative to the project. */
  readonly source: string;
}

/** How a rehearsal provided one chart. */
export interface ChartUsage {
  readonly chart: string;
  readonly versions: readonly string[];
  /** The repository that could not be reached, if a stand-in replaced the chart. */
  readonly unreachable?: string;
}

/**
 * Fills a mirror folder with the real charts. A stand-in is used only if a repository cannot be
 * reached, and then for every version, because Helm cannot upgrade from one kind to the other.
 *
 * @throws {UserError} If a version does not exist or has the wrong digest, or a chart without a
 * stand-in cannot be downloaded.
 */
export async function provideCharts(
  project: string,
  mirror: string,
  requests: readonly ChartRequest[],
): Promise<ChartUsage[]> {
  const usage: ChartUsage[] = [];
  for (const [chart, group] of Map.groupBy(requests, ({ release }) => release.chart)) {
    const { archives, unreachable } = await download(project, group);
    for (const { release } of group) {
      const archive = archives?.get(release);
      if (archive) writeAtomically(mirrorPath(mirror, release), archive);
      else packStandIn(mirror, release);
    }
    const versions = [...new Set(group.map(({ release }) => release.version))];
    usage.push({ chart, versions, unreachable });
  }
  return usage;
}

async function download(project: string, requests: readonly ChartRequest[]) {
  const archives = new Map<Release, Buffer>();
  for (const { release, source } of requests) {
    try {
      archives.set(release, await fetchArchive(project, source, release));
    } catch (error) {
      const isDownloadError = error instanceof UserError && source.includes("://");
      if (!isDownloadError || !hasStandIn(release.chart) || (await isReachable(source)))
        throw error;
      return { unreachable: source };
    }
  }
  return { archives };
}

/**
 * Whether a chart repository answers. Any HTTP response counts, so that a missing version or a
 * refused login stays an error.
 */
function isReachable(repository: string): Promise<boolean> {
  return httpFetch(repository.replace(/^oci:/, "https:"), {
    method: "HEAD",
    redirect: "manual",
    signal: AbortSignal.timeout(10_000),
  }).then(
    () => true,
    () => false,
  );
}
