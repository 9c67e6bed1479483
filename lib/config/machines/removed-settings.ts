/**
 * Finds feature gates, flags and APIs that the declared Kubernetes version has removed. They are
 * extracted from Kubernetes itself, because manual lists miss many.
 */

import { pathsOf } from "../../machine-config/lookup.ts";
import { documentsIn } from "../../machine-config/parse.ts";
import { valueAtPath } from "../../machine-config/read.ts";
import { assertNoProblems, ConfigError, type Problem } from "../../util/config-error.ts";
import { minorOf } from "../../util/versions.ts";
import type { KubernetesObject } from "../apps/types.ts";
import { withCheckName } from "../checks.ts";
import type { Patch } from "./patches.ts";
import table from "./removed.json" with { type: "json" };

/**
 * What each Kubernetes minor version removed. `npm run generate:removed` updates the table.
 * A key is a feature gate value (`SidecarContainers=true`), a flag (`kubelet --containerd`) or an
 * API (`networking.k8s.io/v1beta1 ServiceCIDR`). Its value is the replacing apiVersion, if any.
 */
const removedByMinor: Record<string, Record<string, string | null>> = table;

/** Returns the minor version, up to `kubernetesVersion`, that removed a gate, flag or API. */
const removedIn = (name: string, kubernetesVersion: string) =>
  Object.keys(removedByMinor).find(
    (minor) =>
      name in (removedByMinor[minor] ?? {}) && minorOf(minor) <= minorOf(kubernetesVersion),
  );

/** Returns the bare name of a flag or feature gate, as it appears in a patch. */
const bareNameOf = (setting: string) => setting.replace(/^.* --|=.*$/g, "");
const removedKeys = [
  ...new Set(Object.values(removedByMinor).flatMap((names) => Object.keys(names).map(bareNameOf))),
];

/** The settings that hold flags or feature gates, and the component of each. */
const flagSettings = [
  ["apiServerFlags", "kube-apiserver"],
  ["controllerManagerFlags", "kube-controller-manager"],
  ["schedulerFlags", "kube-scheduler"],
  ["kubeletFlags", "kubelet"],
  ["kubeletFeatureGates", "kubelet"],
] as const;

/**
 * Checks machine configs for removed flags and feature gates. Both maps are keyed by hostname.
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
    for (const { path, component, name } of settingsIn(config)) {
      const minor = removedIn(name, kubernetesVersion);
      if (!minor) continue;
      const file =
        findPatch(bareNameOf(name), patches.get(hostname)) ?? `the machine config of ${hostname}`;
      const detail =
        `Kubernetes ${minor} no longer accepts ${name}: ` +
        `remove it, or ${component} does not start`;
      problems.push({ path: `${file}: ${path}`, detail });
    }
  }
  assertNoProblems(withCheckName("removed-setting", `Kubernetes ${kubernetesVersion}`), problems);
}

/** Returns the file of the last patch that sets a key outside a comment. */
function findPatch(key: string, patches: readonly Patch[] = []): string | undefined {
  const assignment = new RegExp(`^[^#\\n]*\\b${key}["']?\\s*[:=]`, "m");
  return patches.findLast(({ text }) => assignment.test(text))?.file;
}

/** Kubernetes trims a gate's name and value, and reads the value with Go's `strconv.ParseBool`. */
function normalizeGate(gate: string): string {
  const [name = "", value = ""] = gate.split("=").map((part) => part.trim());
  return `${name}=${/^(1|t|true)$/i.test(value)}`;
}

/** Lists a machine config's flags and feature gates. `name` has the format of the table's keys. */
function settingsIn(config: string): { path: string; component: string; name: string }[] {
  const documents = documentsIn(config);
  const places = flagSettings.flatMap(([setting, component]) =>
    pathsOf(setting).map((path) => ({ setting, component, path })),
  );
  return places.flatMap(({ setting, component, path }) =>
    Object.entries(valueAtPath(documents, path) ?? {}).flatMap(([key, value]) => {
      if (setting === "kubeletFeatureGates") return [{ path, component, name: `${key}=${value}` }];
      const gates = key === "feature-gates" ? String(value).split(",").map(normalizeGate) : [];
      const names = [`${component} --${key}`, ...gates];
      return names.map((name) => ({ path: `${path}.${key}`, component, name }));
    }),
  );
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
