import { basename, join } from "node:path";
import { stringify } from "yaml";
import { keyOf, type Release } from "../../config/apps.ts";
import { chartFolder, chartPath, writeWhole } from "../../config/charts.ts";
import type { ObservedApps } from "./observe.ts";

/** Points the provider at the stack's own list of Helm repositories instead of the user's. */
export const helmRepositories = (clusterName: string) => ({
  repositoryConfigPath: `${chartFolder(clusterName)}/repositories.yaml`,
  repositoryCache: "./",
});

/**
 * Lists the declared charts as a Helm repository. Helm does not record where a chart came from,
 * so the provider searches the repositories when it imports a release.
 */
export function writeChartIndex(
  root: string,
  { clusterName, releases }: { clusterName: string; releases: readonly Release[] },
  apps: ObservedApps,
): void {
  const entries: Record<string, object[]> = {};
  for (const release of releases) {
    const observed = apps.releases.get(keyOf(release));
    if (observed?.lifecycle !== "managed" || !observed.importable) continue;
    const { name, version } = observed.importable;
    // The provider would record the archive's version as the one that runs, and never upgrade.
    if (version.replace(/^v/, "") !== release.version.replace(/^v/, "")) continue;
    const file = basename(chartPath(clusterName, release));
    entries[name] = [...(entries[name] ?? []), { apiVersion: "v2", name: file, version }];
  }

  const folder = chartFolder(clusterName);
  writeWhole(
    join(root, helmRepositories(clusterName).repositoryConfigPath),
    stringify({ apiVersion: "v1", repositories: [{ name: folder, url: folder }] }),
  );
  writeWhole(join(root, `${folder}-index.yaml`), stringify({ apiVersion: "v1", entries }));
}
