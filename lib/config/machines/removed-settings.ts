/**
 * Finds feature gates, flags, admission plugins and APIs that the declared Kubernetes version has
 * removed. They are extracted from Kubernetes itself, because manual lists miss many.
 */

import {
  listVersionedSettings,
  type VersionedSetting,
} from "../../machine-config/versioned-settings.ts";
import { assertNoProblems, ConfigError, type Problem } from "../../util/config-error.ts";
import { minorOf } from "../../util/versions.ts";
import type { KubernetesObject } from "../apps/types.ts";
import { withCheckName } from "../checks.ts";
import type { Patch } from "./patches.ts";
import table from "./removed.json" with { type: "json" };

/**
 * What each Kubernetes minor version removed. `npm run generate:removed` updates the table.
 * A key is the name of a {@link VersionedSetting}, or an API, such as
 * `networking.k8s.io/v1beta1 ServiceCIDR`. Its value is the replacing apiVersion, if any.
 */
const removedByMinor: Record<string, Record<string, string | null>> = table;

/** Returns the minor version, up to `kubernetesVersion`, that removed a setting or an API. */
const removedIn = (name: string, kubernetesVersion: string) =>
  Object.keys(removedByMinor).find(
    (minor) =>
      name in (removedByMinor[minor] ?? {}) && minorOf(minor) <= minorOf(kubernetesVersion),
  );

/** Returns the bare name of a setting, as it appears in a patch. */
const bareNameOf = (setting: string) => setting.replace(/^.* --|^the .* |=.*$/g, "");
const removedKeys = [
  ...new Set(Object.values(removedByMinor).flatMap((names) => Object.keys(names).map(bareNameOf))),
];

/**
 * Checks machine configs for removed settings of the Kubernetes components. Both maps are keyed by
 * hostname.
 *
 * @throws {ConfigError} Names each setting and the patch that contains it.
 */
export function checkRemovedSettings(
  kubernetesVersion: string,
  configs: ReadonlyMap<string, string>,
  patches: ReadonlyMap<string, readonly Patch[]>,
): void {
  const problems: Problem[] = [];
  for (const [hostname, config] of configs) {
    // Parsing is slow, and most configs mention no removed setting.
    if (!removedKeys.some((key) => config.includes(key))) continue;
    for (const setting of listVersionedSettings(config)) {
      const { path, component, name } = setting;
      const minor = removedIn(name, versionThatDecides(setting, kubernetesVersion));
      if (!minor) continue;
      const file = findPatch(name, patches.get(hostname)) ?? `the machine config of ${hostname}`;
      const detail =
        `Kubernetes ${minor} no longer accepts ${name}: ` +
        `remove it, or ${component} does not start`;
      problems.push({ path: `${file}: ${path}`, detail });
    }
  }
  assertNoProblems(withCheckName("removed-setting", `Kubernetes ${kubernetesVersion}`), problems);
}

/** A feature gate that still exists is locked only if it was in the version that is emulated. */
function versionThatDecides({ name, emulated }: VersionedSetting, declared: string): string {
  const isGone = [true, false].every((value) =>
    removedIn(`${bareNameOf(name)}=${value}`, declared),
  );
  return emulated && !isGone ? emulated : declared;
}

/** Returns the file of the last patch that has a setting outside a comment. */
function findPatch(name: string, patches: readonly Patch[] = []): string | undefined {
  // A flag's name can be an ordinary word, so it only counts where it gets a value.
  const end = name.includes(" --") ? `["']?\\s*[:=]` : "\\b";
  const mention = new RegExp(`^[^#\\n]*\\b${RegExp.escape(bareNameOf(name))}${end}`, "m");
  return patches.findLast(({ text }) => mention.test(text))?.file;
}

/** Lists the APIs that one minor version, such as `1.37`, has removed. */
export const apisRemovedIn = (minor: string) =>
  Object.keys(removedByMinor[minor] ?? {}).flatMap((name) => {
    const [, group, version, kind] = /^(\S+)\/(\w+) (\w+)$/.exec(name) ?? [];
    return group && version && kind ? { group, version, kind } : [];
  });

/** Says which version has removed an object's API, and what replaces it. Undefined if none has. */
export function findApiRemoval(
  { apiVersion, kind }: Pick<KubernetesObject, "apiVersion" | "kind">,
  kubernetesVersion: string,
): string | undefined {
  const minor = removedIn(`${apiVersion} ${kind}`, kubernetesVersion);
  if (!minor) return undefined;
  const successor = removedByMinor[minor]?.[`${apiVersion} ${kind}`];
  const advice = successor ? `use ${successor}` : "it has no replacement, so remove the object";
  return `Kubernetes ${minor} removed ${kind} of ${apiVersion}: ${advice}`;
}

/**
 * Checks manifests for removed APIs.
 *
 * @param locations - The file and line of each object.
 * @throws {ConfigError} Names each object and the apiVersion to use instead.
 */
export function checkRemovedApis(
  kubernetesVersion: string,
  locations: ReadonlyMap<KubernetesObject, string>,
): void {
  const problems = [...locations].flatMap(([object, path]): Problem[] => {
    const detail = findApiRemoval(object, kubernetesVersion);
    return detail ? [{ path, detail }] : [];
  });
  if (problems.length > 0)
    throw new ConfigError(
      withCheckName("removed-api", `Kubernetes ${kubernetesVersion}`),
      problems,
    );
}

/** Warns if a Kubernetes version is too new for these checks. */
export function versionWarnings(kubernetesVersion: string): Problem[] {
  const newest = Object.keys(removedByMinor).at(-1) ?? "";
  if (minorOf(kubernetesVersion) <= minorOf(newest)) return [];
  const detail =
    `is newer than ${newest}, so check its release notes for removed feature gates, flags ` +
    "and APIs";
  return [{ path: "kubernetesVersion", detail }];
}
