/** Works out which registries a config edit touches. */

import { isDeepStrictEqual } from "node:util";
import { isMapping, stringsIn, valueAt } from "../util/values.ts";
import { overlaps } from "./lookup.ts";
import { changesBetween, documentsIn } from "./parse.ts";
import { readAll } from "./read.ts";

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

/** Returns a test of whether an edit touches a registry. Undefined if the edit touches none. */
export function findTouchedRegistries(
  active: string,
  config: string,
): ((registry: string) => boolean) | undefined {
  const paths = changesBetween(active, config).map(({ path }) => path);
  const edits = (...names: Parameters<typeof overlaps>[1][]) =>
    paths.some((path) => names.some((name) => overlaps(path, name)));
  if (edits("trustedRoots", "imageCache")) return () => true;
  if (!edits("registries", "runtimeCustomizations", "files")) return undefined;
  return (registry) =>
    !isDeepStrictEqual(settingsFor(active, registry), settingsFor(config, registry));
}
