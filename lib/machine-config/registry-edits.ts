/** Works out whether a config edit can change the result of a pull, and for which registries. */

import { isDeepStrictEqual } from "node:util";
import { isMapping, stringsIn, valueAt } from "../util/values.ts";
import { factAbout, isWithin, overlaps } from "./lookup.ts";
import { changesBetween, documentsIn, type SettingChange } from "./parse.ts";
import { readAll } from "./read.ts";
import type { SettingName } from "./settings.ts";

/**
 * The settings that decide whether a pull works, and for which registries. Besides these, any setting
 * of the network may be what lets a node reach a registry.
 */
const pullSettings = {
  registries: "those it names",
  // containerd's own configuration can hold a login or a mirror.
  runtimeCustomizations: "those it names",
  files: "those it names",
  imageCache: "all",
  imageSources: "all",
  trustedRoots: "all",
  // Only the variables of a proxy count.
  environment: "all",
  hostDns: "all",
  nameservers: "all",
  staticHostNames: "all",
} as const satisfies Partial<Record<SettingName, "all" | "those it names">>;

/** Says for which registries a change may decide a pull. Undefined if it decides none. */
function reachOf({ path, before, after }: SettingChange) {
  const isAboutProxy = () => /(https?|no)_proxy/i.test(JSON.stringify([path, before, after]));
  const names = (Object.keys(pullSettings) as (keyof typeof pullSettings)[]).filter((name) =>
    name === "environment" ? overlaps(path, name) && isAboutProxy() : overlaps(path, name),
  );
  // The table lists the narrower settings first, and one of those may be within a wider one.
  return names[0] && pullSettings[names[0]];
}

/** Whether an edit changes a setting that decides a pull. */
export const editsPulls = (before: string, after: string): boolean =>
  changesBetween(before, after).some((change) => reachOf(change) !== undefined);

/** Whether a pull that fails may work after an edit, which may also correct a route or the clock. */
export const mayFixPulls = (before: string, after: string): boolean =>
  editsPulls(before, after) ||
  changesBetween(before, after).some(
    ({ path }) => factAbout(path, "topic") === "network" || isWithin(path, "time"),
  );

/** Returns the host of an image's registry, as a machine config spells it. */
export const registryOf = (image: string): string =>
  /^(localhost|[^/]*[.:][^/]*)(?=\/)/.exec(image)?.[0] ?? "docker.io";

/** Lists a config's mirrors, logins and TLS settings for a host. `*` stands for every registry. */
function entriesFor(config: string, host: string): unknown[] {
  return readAll(documentsIn(config), "registries").flatMap((value) => {
    if (!isMapping(value)) return [];
    if ("kind" in value) return value.name === host ? [value] : [];
    return Object.values(value).flatMap((byHost) => valueAt(byHost, host) ?? []);
  });
}

/** Whether a config has settings for this very registry. */
export const configuresRegistry = (config: string, registry: string): boolean =>
  entriesFor(config, registry).length > 0;

/** Lists all settings that a pull from a registry uses, including the logins of its mirrors. */
function settingsFor(config: string, registry: string): unknown[] {
  const own = [...entriesFor(config, registry), ...entriesFor(config, "*")];
  const mirrors = stringsIn(own).flatMap((text) => URL.parse(text)?.host || []);
  // containerd pulls Docker Hub's images from another host.
  const hosts = registry === "docker.io" ? [...mirrors, "registry-1.docker.io"] : mirrors;
  // containerd's own configuration can hold a login too.
  const files = (["runtimeCustomizations", "files"] as const)
    .flatMap((name) => stringsIn(readAll(documentsIn(config), name)))
    .filter((text) => text.includes(registry));
  return [...own, ...hosts.flatMap((host) => entriesFor(config, host)), ...files];
}

/**
 * Whether a registry has to work after an edit even if it fails before: the config has settings for
 * it, and the edit changes those or the trusted roots. A new name server need not revive a registry.
 */
export const isSetUpBy = (active: string, config: string, registry: string): boolean =>
  configuresRegistry(config, registry) &&
  (editsRegistry(active, config, registry) ||
    changesBetween(active, config).some(({ path }) => overlaps(path, "trustedRoots")));

const editsRegistry = (active: string, config: string, registry: string) =>
  !isDeepStrictEqual(settingsFor(active, registry), settingsFor(config, registry));

/** Returns a test of whether an edit touches a registry. Undefined if the edit touches none. */
export function findTouchedRegistries(
  active: string,
  config: string,
): ((registry: string) => boolean) | undefined {
  const reaches = changesBetween(active, config).map(reachOf);
  if (reaches.includes("all")) return () => true;
  if (!reaches.includes("those it names")) return undefined;
  return (registry) => editsRegistry(active, config, registry);
}
