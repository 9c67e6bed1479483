/**
 * Reads a HelmRelease's install options, which repositories often set with one shared patch. So
 * patches to them are evaluated: refusing that one would exclude every release.
 */
import { isDeepStrictEqual } from "node:util";
import { fieldAt, fieldError, type SourceDocument } from "../documents.ts";
import type { Release } from "../types.ts";
import {
  changeError,
  changesField,
  declareChartHint,
  findTransformer,
  patchesFor,
} from "./patches.ts";
import type { Repository } from "./repository.ts";
import type { Substitution } from "./variables.ts";

type InstallOptions = Pick<Release, "timeout" | "options">;

/**
 * Returns the options after patches and substitution. The timeout is in seconds.
 *
 * @param helmRelease - The HelmRelease as it is in its file.
 * @throws {ConfigError} If an option cannot be evaluated, or differs between clusters.
 */
export function readInstallOptions(
  repository: Repository,
  helmRelease: SourceDocument,
  substitution: Substitution,
): InstallOptions {
  // Each chain of kustomizations that includes the file may patch it differently.
  const results = repository.chainsTo(helmRelease.path).map((chain) => {
    const patches = patchesFor(repository, helmRelease, chain);
    return toInstallOptions((field) => {
      const transformer = findTransformer(repository, helmRelease, [field], chain);
      if (transformer) throw changeError(helmRelease, transformer);

      const patch = patches.findLast((each) => changesField(each, field));
      const value = fieldAt((patch ?? helmRelease).content, field);
      // Refuse a variable in a patch: any of the enclosing Flux Kustomizations could substitute it.
      if (patch && (patch.isUncertain || String(value).includes("${")))
        throw changeError(helmRelease, { owner: patch, key: "patches" });

      const substituted = substitution.inValue(value);
      substitution.assertResolved(substituted);
      return substituted;
    });
  });

  const options = results[0]?.options;
  if (!options || results.some((each) => !isDeepStrictEqual(each.options, options))) {
    const detail = `is patched in different ways. Set cluster in flux.yaml, ${declareChartHint}`;
    throw fieldError(helmRelease, "spec.install", detail);
  }
  return { options, timeout: Math.max(...results.map(({ timeout = 0 }) => timeout)) || undefined };
}

function toInstallOptions(read: (field: string) => unknown): InstallOptions {
  const install = (key: string) => read(`spec.install.${key}`);
  const options = {
    skipCrds: install("crds") === "Skip" || install("skipCRDs") === true,
    skipHooks: install("disableHooks") === true,
    skipWait: install("disableWait") === true,
    skipSchemaValidation: install("disableSchemaValidation") === true,
  };
  return { options, timeout: toSeconds(String(install("timeout") ?? read("spec.timeout") ?? "")) };
}

function toSeconds(duration: string): number {
  const units: Record<string, number> = { h: 3600, m: 60, s: 1, ms: 0.001 };
  const seconds = [...duration.matchAll(/([\d.]+)(ms|[hms])/g)].reduce(
    (sum, [, count, unit = ""]) => sum + Number(count) * (units[unit] ?? 0),
    0,
  );
  return Math.ceil(seconds);
}
