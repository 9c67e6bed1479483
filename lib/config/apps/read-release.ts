/** Reads a release's folder: its `release.yaml`, and the values or the HelmRelease that it names. */

import { join, relative, resolve } from "node:path";
import { ConfigError, parseWith } from "../../util/config-error.ts";
import { docLink } from "../../util/paths.ts";
import { deepMerge } from "../../util/values.ts";
import { type Declaration, fluxContextOf, type Reading } from "./declarations.ts";
import { assertNamedLike, assertPlainData, existsIn, readPlainYaml, resolvePath } from "./files.ts";
import { readHelmRelease } from "./flux/helm-release.ts";
import { applyOverlay } from "./flux/values.ts";
import { readReferencedManifests } from "./read-manifests.ts";
import { chartReleaseSchema, fluxReleaseSchema, todoSchema } from "./schemas.ts";
import { type Release, releaseKeyOf } from "./types.ts";

type ReleaseLocation = Pick<Release, "folder" | "namespace" | "name">;

/** A parsed `release.yaml`. */
interface ReleaseFile {
  readonly file: string;
  readonly content: unknown;
  readonly location: ReleaseLocation;
}

/**
 * Reads the release in a folder.
 *
 * @param earlier - The releases of the earlier app folders. A folder that only adds `after/` to one
 *   of those releases needs no `release.yaml`.
 */
export function readRelease(
  reading: Reading,
  location: ReleaseLocation,
  earlier: readonly Release[],
): Declaration[] {
  assertNamedLike(location.folder, location.name, "release");
  const file = join(location.folder, "release.yaml");
  if (!existsIn(reading.root, file)) {
    if (earlier.some((release) => releaseKeyOf(release) === releaseKeyOf(location))) return [];
    const detail =
      "is missing. If this folder belongs to Flux, do not list it in phoebe:apps: " +
      `see ${docLink("guides/use-your-flux-repository.md")}`;
    throw new ConfigError(location.folder, [{ path: "release.yaml", detail }]);
  }

  const content = readPlainYaml(reading.root, file);
  const { todo } = parseWith(todoSchema, content, file);
  if (todo) {
    const detail = `is skipped until you resolve and delete its todo: ${todo}`;
    reading.warn(file, detail);
    return [
      { type: "incomplete-release", release: { ...location, problem: { path: file, detail } } },
    ];
  }
  const read = "helmRelease" in content ? readFluxRelease : readChartRelease;
  return read(reading, { file, content, location });
}

/** Reads a release that names its chart, and has its values in files. */
function readChartRelease(
  { root }: Reading,
  { file, content, location }: ReleaseFile,
): Declaration[] {
  const { valuesFiles, ...declared } = parseWith(chartReleaseSchema, content, file);
  if (declared.lifecycle === "managed" && declared.storageNamespace !== undefined) {
    const detail = "is only for lifecycle: bootstrap or crds. Remove it";
    throw new ConfigError(file, [{ path: "storageNamespace", detail }]);
  }
  const namespaces = declareStorageNamespace(file, declared.storageNamespace);
  const values = [
    ...valuesFiles.map((value) => resolvePath(root, { file, key: "valuesFiles", value }, "file")),
    resolve(root, location.folder, "values.yaml"),
  ]
    .map((path) => readPlainYaml(root, relative(root, path)))
    .reduce(deepMerge);
  return [...namespaces, { type: "release", release: { ...declared, ...location, values } }];
}

/** Reads a release that takes its chart and its values from a Flux HelmRelease. */
function readFluxRelease(
  reading: Reading,
  { file, content, location }: ReleaseFile,
): Declaration[] {
  const { root } = reading;
  const declared = parseWith(fluxReleaseSchema, content, file);
  const { helmRelease, lifecycle, cni, after, timeout } = declared;
  if (existsIn(root, join(location.folder, "values.yaml"))) {
    const detail = `is not used with helmRelease. Move its values to ${helmRelease}, or to values in release.yaml`;
    throw new ConfigError(location.folder, [{ path: "values.yaml", detail }]);
  }
  const placement = { namespace: location.namespace, release: releaseKeyOf(location) };
  const manifests = readReferencedManifests(reading, file, declared, placement);

  const path = resolvePath(root, { file, key: "helmRelease", value: helmRelease }, "file");
  const context = fluxContextOf(reading, file, declared);
  const ofFlux = readHelmRelease(context, path, { ...location, lifecycle });
  const namespaces = declareStorageNamespace(helmRelease, ofFlux.storageNamespace);
  const values = applyOverlay(ofFlux.values, declared.values);
  assertPlainData(helmRelease, { values });
  const settings = { lifecycle, cni, after, timeout: timeout ?? ofFlux.timeout };
  const release = { ...ofFlux, ...location, ...settings, values };
  return [...manifests, ...namespaces, { type: "release", release }];
}

function declareStorageNamespace(file: string, name: string | undefined): Declaration[] {
  if (name === undefined) return [];
  assertNamedLike(file, name, "namespace", "the storage namespace");
  return [{ type: "namespace", name }];
}
