import type { KubernetesObject } from "./apps.ts";
import { ConfigError, type Problem } from "./errors.ts";
import type { Patch } from "./patches.ts";
import table from "./removed.json" with { type: "json" };
import { minorOf } from "./versions.ts";
import { isMapping, parseDocuments } from "./yaml.ts";

/**
 * What each minor version of Kubernetes no longer accepts, though the one before did: settings of feature gates, flags,
 * and versions of kinds, these with what has taken their place. `npm run generate:removed` adds the newest.
 */
const removed: Record<string, Record<string, string | null>> = table;

/** The minor version that removed something, unless the declared one is older. */
const removedIn = (name: string, kubernetesVersion: string) =>
  Object.keys(removed).find(
    (minor) => name in (removed[minor] ?? {}) && minorOf(minor) <= minorOf(kubernetesVersion),
  );

/** The kinds, as `<apiVersion> <kind>`, that Kubernetes removed on the way from one version to another. */
export function removedKinds(
  from: string,
  to: string,
): Map<string, { minor: string; successor: string | null }> {
  const passed = Object.entries(removed).filter(
    ([minor]) => minorOf(minor) > minorOf(from) && minorOf(minor) <= minorOf(to),
  );
  return new Map(
    passed.flatMap(([minor, names]) =>
      Object.entries(names)
        .filter(([name]) => / [A-Z]/.test(name))
        .map(([name, successor]) => [name, { minor, successor }] as const),
    ),
  );
}

/** How a setting is written in a patch: without its program and its value. */
const keyOf = (setting: string) => setting.replace(/^.* --|=.*$/g, "");
const removedKeys = [
  ...new Set(Object.values(removed).flatMap((names) => Object.keys(names).map(keyOf))),
];

/** Where a machine config has flags and feature gates. From Talos 1.14 on each program can have a document of its own. */
const places = {
  "cluster.apiServer.extraArgs": "kube-apiserver",
  "cluster.controllerManager.extraArgs": "kube-controller-manager",
  "cluster.scheduler.extraArgs": "kube-scheduler",
  "machine.kubelet.extraArgs": "kubelet",
  "machine.kubelet.extraConfig.featureGates": "kubelet",
  "KubeAPIServerConfig.extraArgs": "kube-apiserver",
  "KubeControllerManagerConfig.extraArgs": "kube-controller-manager",
  "KubeSchedulerConfig.extraArgs": "kube-scheduler",
  "KubeletConfig.extraArgs": "kubelet",
  "KubeletConfig.config.featureGates": "kubelet",
};

/** Refuses machine configs with which the declared Kubernetes would not start. */
export function checkSettings(
  kubernetesVersion: string,
  configs: ReadonlyMap<string, string>,
  patches: ReadonlyMap<string, readonly Patch[]>,
): void {
  const problems = new Map<string, Problem>();
  for (const [hostname, config] of configs) {
    // Parsing fifty configs in every preview would take a while.
    if (!removedKeys.some((key) => config.includes(key))) continue;
    for (const [place, program, setting] of settingsIn(config)) {
      const minor = removedIn(setting, kubernetesVersion);
      if (!minor) continue;
      const key = keyOf(setting);
      const written = new RegExp(`^[^#\\n]*\\b${key}["']?\\s*[:=]`, "m");
      const file =
        patches.get(hostname)?.findLast(({ text }) => written.test(text))?.file ??
        `the machine config of ${hostname}`;
      const repair = `Kubernetes ${minor} no longer accepts ${setting}: remove it, or ${program} does not start`;
      problems.set(`${file} ${place} ${setting}`, { path: `${file}: ${place}`, repair });
    }
  }
  if (problems.size > 0)
    throw new ConfigError(`Kubernetes ${kubernetesVersion}`, [...problems.values()]);
}

type Setting = readonly [place: string, program: string, setting: string];

/** Settings as the table names them, such as `kubelet --cloud-config` and `SidecarContainers=true`. */
function settingsIn(config: string): Setting[] {
  return parseDocuments("the machine config", config).flatMap(({ content }) => {
    const document =
      isMapping(content) && typeof content.kind === "string"
        ? { [content.kind]: content }
        : content;
    return Object.entries(places).flatMap(([place, program]) => {
      const found = place
        .split(".")
        .reduce<unknown>((at, key) => (isMapping(at) ? at[key] : undefined), document);
      return Object.entries(found ?? {}).flatMap(([key, value]): Setting[] => {
        if (place.endsWith("featureGates")) return [[place, program, `${key}=${value}`]];
        const gates = key === "feature-gates" ? String(value).split(",") : [];
        return [`${program} --${key}`, ...gates].map((setting) => [
          `${place}.${key}`,
          program,
          setting,
        ]);
      });
    });
  });
}

/** Refuses objects of kinds that the declared Kubernetes does not serve in this version. */
export function checkObjects(
  kubernetesVersion: string,
  places: ReadonlyMap<KubernetesObject, string>,
): void {
  const problems = [...places].flatMap(([{ apiVersion, kind }, path]): Problem[] => {
    const minor = removedIn(`${apiVersion} ${kind}`, kubernetesVersion);
    if (!minor) return [];
    const successor = removed[minor]?.[`${apiVersion} ${kind}`];
    const repair = successor
      ? `use ${successor}`
      : "nothing has taken its place, so remove the object";
    return [{ path, repair: `Kubernetes ${minor} removed ${kind} of ${apiVersion}: ${repair}` }];
  });
  if (problems.length > 0) throw new ConfigError(`Kubernetes ${kubernetesVersion}`, problems);
}

/** Of a Kubernetes that is newer than the table. */
export function versionWarnings(kubernetesVersion: string): Problem[] {
  const newest = Object.keys(removed).at(-1) ?? "";
  if (minorOf(kubernetesVersion) <= minorOf(newest)) return [];
  const repair = `what came after ${newest} is not known here: see its release notes for feature gates, flags and APIs that it removed`;
  return [{ path: "kubernetesVersion", repair }];
}
