/** What a later folder of `phoebe:apps` changes about a release of an earlier folder. */

import { join } from "node:path";
import { ConfigError } from "../../util/config-error.ts";
import { deepMerge } from "../../util/values.ts";
import type { Release } from "./types.ts";

/** A later folder's values, and the keys that its `release.yaml` has. */
export type OwnRelease = Partial<Release> &
  Required<Pick<Release, "folder" | "namespace" | "name" | "values" | "files">>;

/**
 * Returns a shared release with a folder's own settings, which replace the shared ones, and its own
 * values, which are merged over the shared ones.
 *
 * @throws {ConfigError} If the release cannot be changed in this way.
 */
export function withOwn(shared: Release, own: OwnRelease): Release {
  // Only a release that comes from a HelmRelease has `options`.
  if (shared.options) {
    const detail = `cannot change ${shared.folder}, which uses helmRelease. Patch the HelmRelease in your Flux repository`;
    throw new ConfigError(own.folder, [{ path: "the folder", detail }]);
  }
  const { chart = shared.chart, version = shared.version } = own;
  const release = {
    ...shared,
    digest: chart === shared.chart && version === shared.version ? shared.digest : undefined,
    ...own,
    values: deepMerge(shared.values, own.values),
    files: [...(shared.files ?? []), ...own.files],
  };
  assertConsistent(join(own.folder, "release.yaml"), release);
  return release;
}

/** @throws {ConfigError} If a release has a key that its lifecycle does not use. */
export function assertConsistent(
  file: string,
  release: Pick<Release, "lifecycle" | "storageNamespace" | "paused">,
): void {
  const isManaged = release.lifecycle === "managed";
  const refuse = (path: string, lifecycles: string) => {
    const detail = `is only for lifecycle: ${lifecycles}. Remove it`;
    throw new ConfigError(file, [{ path, detail }]);
  };
  if (isManaged && release.storageNamespace !== undefined)
    refuse("storageNamespace", "bootstrap or crds");
  if (!isManaged && release.paused) refuse("paused", "managed");
}
