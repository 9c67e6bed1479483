/** Carries a helmfile's own values over to a `release.yaml`. */
import { relative } from "node:path";
import { isDeepStrictEqual } from "node:util";
import type { Repository } from "../config/apps/flux/repository.ts";
import { deepMerge, isMapping, valueAt } from "../util/values.ts";
import type { HelmfileValues } from "./helmfile.ts";

type Values = Record<string, unknown>;

/** Keys for a `release.yaml`, and what the user should know about them. */
interface Proposed {
  readonly keys?: Values;
  readonly note?: string;
}

/** Plain values are shown in previews, and references in them are not resolved. */
const hasSecrets = (values: unknown) =>
  /op:\/\/|ref\+\w+:\/\/|ENC\[AES256_GCM/.test(JSON.stringify(values));

function mergeLayers(repository: Repository, values: HelmfileValues): Values | undefined {
  if (values.kind !== "plain") return undefined;
  const merged = values.layers
    .flatMap((layer) =>
      typeof layer === "string" ? repository.documentsIn(layer).map((each) => each.content) : layer,
    )
    .filter(isMapping)
    .reduce(deepMerge, {});
  return hasSecrets(merged) ? undefined : merged;
}

/** Returns the overlay that turns a HelmRelease's values into those that the helmfile passes. */
export function proposeOverlay(
  repository: Repository,
  helmfile: HelmfileValues | undefined,
  fromFlux: Values,
): Proposed {
  if (!helmfile || helmfile.kind === "helm-release") return {};
  const advice = "To change them for the first install, add values to its release.yaml";
  const wanted = mergeLayers(repository, helmfile);
  if (!wanted)
    return {
      note: `gets the HelmRelease's values, because the helmfile's values cannot be read. ${advice}`,
    };
  const values = difference(fromFlux, wanted);
  if (Object.keys(values).length === 0) return {};
  if (Object.keys(wanted).length === 0)
    return { note: `gets the HelmRelease's values, although the helmfile passes none. ${advice}` };
  const note =
    "has other values in the helmfile than in its HelmRelease. Review the difference under " +
    "values in its release.yaml, which applies to the first install only";
  return { keys: { values }, note };
}

/**
 * Returns the overlay of a CRD-only release whose HelmRelease has values that only the cluster
 * knows. A chart may not render with a part of its values, but it does with the helmfile's.
 */
export function proposeCrdOverlay(
  repository: Repository,
  helmfile: HelmfileValues | undefined,
  fromFlux: Values,
): Proposed {
  const own = helmfile && mergeLayers(repository, helmfile);
  if (!own) return {};
  const aboutCrds = Object.entries(fromFlux).filter(([key]) => /crd/i.test(key));
  const values = difference(fromFlux, deepMerge(Object.fromEntries(aboutCrds), own));
  if (Object.keys(values).length === 0) return {};
  const note =
    "gets its CRDs with the helmfile's values, because not all of its HelmRelease's values can " +
    "be read. See values in its release.yaml";
  return { keys: { values }, note };
}

/** The inverse of `applyOverlay`. */
function difference(from: Values, to: Values): Values {
  const entries = Object.keys({ ...from, ...to }).flatMap((key) => {
    const [before, after] = [valueAt(from, key), valueAt(to, key)];
    if (isMapping(before) && isMapping(after)) {
      const inner = difference(before, after);
      return Object.keys(inner).length > 0 ? [[key, inner]] : [];
    }
    // A file that Flux shares with the helmfile can have variables, which only Flux substitutes.
    const isVariable = before !== undefined && JSON.stringify(after ?? "").includes("${");
    return isVariable || isDeepStrictEqual(before, after) ? [] : [[key, after ?? null]];
  });
  return Object.fromEntries(entries);
}

/** Returns the keys that give a release without a HelmRelease the helmfile's values. */
export function proposeValuesFiles(repository: Repository, helmfile: HelmfileValues): Values {
  const layers = helmfile.kind === "plain" ? helmfile.layers : [];
  const files = layers.filter((layer) => typeof layer === "string");
  const valuesFiles = files.map((path) => relative(repository.projectRoot, path));
  const isComplete = mergeLayers(repository, helmfile) && files.length === layers.length;
  return {
    valuesFiles: valuesFiles.length > 0 ? valuesFiles : undefined,
    todo: isComplete ? undefined : "Copy the helmfile's values to a values.yaml beside this file.",
  };
}
