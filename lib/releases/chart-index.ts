import { basename, join } from "node:path";
import { stringify } from "yaml";
import { type ChartSettings, chartFolder, chartPath } from "../config/apps/charts.ts";
import { type Release, releaseKeyOf } from "../config/apps/types.ts";
import { writeAtomically } from "../util/files.ts";
import type { ObservedApps } from "./observe.ts";

/**
 * Points Pulumi's Kubernetes provider at the stack's own list of Helm repositories instead of the
 * user's.
 */
export const helmRepositories = (stack: ChartSettings) => ({
  repositoryConfigPath: `${chartFolder(stack)}/repositories.yaml`,
  repositoryCache: "./",
});

/**
 * Lists the declared charts as a Helm repository. Helm does not record where a chart came from,
 * so the provider searches the repositories when it imports a release.
 */
export function writeChartIndex(
  root: string,
  stack: ChartSettings & { releases: readonly Release[] },
  apps: ObservedApps,
): void {
  const entries: Record<string, object[]> = {};
  for (const release of stack.releases) {
    const observed = apps.releases.get(releaseKeyOf(release));
    // Only managed releases that already run are imported.
    if (observed?.lifecycle !== "managed" || !observed.importable) continue;
    const { name, version } = observed.importable;
    // Omit a chart whose declared version is not the running one. The provider would record the
    // declared version as running, and never upgrade the release.
    if (version.replace(/^v/, "") !== release.version.replace(/^v/, "")) continue;
    const file = basename(chartPath(stack, release));
    entries[name] = [...(entries[name] ?? []), { apiVersion: "v2", name: file, version }];
  }

  const folder = chartFolder(stack);
  writeAtomically(
    join(root, helmRepositories(stack).repositoryConfigPath),
    stringify({ apiVersion: "v1", repositories: [{ name: folder, url: folder }] }),
  );
  writeAtomically(join(root, `${folder}-index.yaml`), stringify({ apiVersion: "v1", entries }));
}
