/** Reads a release's folder: its `release.yaml`, and the values or the HelmRelease that it names. */

import { join, relative } from "node:path";
import { ConfigError, parseWith } from "../../util/config-error.ts";
import { docLink } from "../../util/paths.ts";
import { deepMerge } from "../../util/values.ts";
import { plainSecretsInValues } from "../secrets/warnings.ts";
import { type Declaration, fluxContextOf, type Reading } from "./declarations.ts";
import { assertNamedLike, assertPlainData, existsIn, readPlainYaml, resolvePath } from "./files.ts";
import { readHelmRelease } from "./flux/helm-release.ts";
import { applyOverlay } from "./flux/values.ts";
import { assertConsistent } from "./own-release.ts";
import { readReferencedManifests } from "./read-manifests.ts";
import { chartReleaseSchema, fluxReleaseSchema, ownReleaseSchema, todoSchema } from "./schemas.ts";
import { type Release, releaseKeyOf } from "./types.ts";
import { evaluate } from "./unevaluated.ts";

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
 * @param earlier - The releases of the earlier app folders, as `<namespace>/<release>`. A folder
 *   with the name of one of those releases changes that release, and needs no `release.yaml`.
 */
export function readRelease(
  reading: Reading,
  location: ReleaseLocation,
  earlier: readonly string[],
): Declaration[] {
  assertNamedLike(location.folder, location.name, "release");
  const file = join(location.folder, "release.yaml");
  if (earlier.includes(releaseKeyOf(location))) return readOwnRelease(reading, file, location);
  if (!existsIn(reading.root, file)) {
    const detail =
      "is missing. If this folder belongs to Flux, do not list it in phoebe:apps: " +
      `see ${docLink("guides/use-your-flux-repository.md")}`;
    throw new ConfigError(location.folder, [{ path: "release.yaml", detail }]);
  }

  const content = readPlainYaml(reading.root, file);
  // A HelmRelease is evaluated in every run, which finds out whether a problem still exists.
  if ("helmRelease" in content) return readFluxRelease(reading, { file, content, location });
  const { todo } = parseWith(todoSchema, content, file);
  if (todo) {
    const detail = `is skipped until you resolve and delete its todo: ${todo}`;
    reading.warn(file, detail);
    return [
      { type: "incomplete-release", release: { ...location, problem: { path: file, detail } } },
    ];
  }
  return readChartRelease(reading, { file, content, location });
}

/** Reads a release that names its chart, and has its values in files. */
function readChartRelease(
  reading: Reading,
  { file, content, location }: ReleaseFile,
): Declaration[] {
  const { valuesFiles, ...declared } = parseWith(chartReleaseSchema, content, file);
  assertConsistent(file, declared);
  const namespaces = declareStorageNamespace(file, declared.storageNamespace);
  const ownValues = readValuesFile(reading, join(location.folder, "values.yaml"));
  const read = (): Declaration[] => {
    const merged = mergeValues(reading, location, valuesFiles, ownValues);
    return [{ type: "release", release: { ...declared, ...location, ...merged } }];
  };
  const { lifecycle, cni } = declared;
  // The `valuesFiles` of a release that Flux owns are usually Flux's.
  const part = { file, type: "release", release: { ...location, lifecycle, cni } } as const;
  return [...namespaces, ...(lifecycle === "managed" ? read() : evaluate(reading, part, read))];
}

/** Reads what a folder changes about the release of an earlier folder. */
function readOwnRelease(reading: Reading, file: string, location: ReleaseLocation): Declaration[] {
  const valuesFile = join(location.folder, "values.yaml");
  if (![file, valuesFile].some((each) => existsIn(reading.root, each))) return [];
  const content = readPlainYaml(reading.root, file);
  const { valuesFiles = [], ...parsed } = parseWith(ownReleaseSchema, content, file);
  // A default must not replace a shared setting.
  const settings = Object.fromEntries(Object.entries(parsed).filter(([key]) => key in content));
  const merged = mergeValues(reading, location, valuesFiles, readValuesFile(reading, valuesFile));
  return [
    ...declareStorageNamespace(file, parsed.storageNamespace),
    { type: "own-release", own: { ...settings, ...location, ...merged } },
  ];
}

/** Merges a folder's own values over those of its `valuesFiles`, and lists all of those files. */
function mergeValues(
  reading: Reading,
  { folder }: ReleaseLocation,
  valuesFiles: readonly string[],
  ownValues: Record<string, unknown>,
) {
  const { root } = reading;
  const file = join(folder, "release.yaml");
  const others = valuesFiles.map((value) =>
    relative(root, resolvePath(root, { file, key: "valuesFiles", value }, "file")),
  );
  return {
    values: [...others.map((each) => readValuesFile(reading, each)), ownValues].reduce(deepMerge),
    files: [file, ...others, join(folder, "values.yaml")],
  };
}

function readValuesFile(reading: Reading, file: string): Record<string, unknown> {
  const values = readPlainYaml(reading.root, file);
  warnOfSecrets(reading, file, values);
  return values;
}

function warnOfSecrets({ warn }: Reading, file: string, values: unknown): void {
  for (const { path, detail } of plainSecretsInValues(file, values)) warn(path, detail);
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
  const part = { file, release: { ...location, lifecycle, cni } };
  const ofObjects = { ...part, type: "objects after release" } as const;
  const manifests = readReferencedManifests(reading, ofObjects, declared, placement);
  warnOfSecrets(reading, file, { values: declared.values });

  const read = (): Declaration[] => {
    const path = resolvePath(root, { file, key: "helmRelease", value: helmRelease }, "file");
    const context = fluxContextOf(reading, file, declared);
    const ofFlux = readHelmRelease(context, path, { ...location, lifecycle });
    const namespaces = declareStorageNamespace(helmRelease, ofFlux.storageNamespace);
    const values = applyOverlay(ofFlux.values, declared.values);
    assertPlainData(helmRelease, { values });
    warnOfSecrets(reading, helmRelease, { values: ofFlux.values });
    const settings = { lifecycle, cni, after, timeout: timeout ?? ofFlux.timeout };
    const release = { ...ofFlux, ...location, ...settings, values };
    return [...namespaces, { type: "release", release }];
  };
  return [...manifests, ...evaluate(reading, { ...part, type: "release" }, read)];
}

function declareStorageNamespace(file: string, name: string | undefined): Declaration[] {
  if (name === undefined) return [];
  assertNamedLike(file, name, "namespace", "the storage namespace");
  return [{ type: "namespace", name }];
}
