/** A schematic's system extensions, and the settings of a machine config that belong to them. */

import { isDeepStrictEqual } from "node:util";
import { isOlder } from "../util/versions.ts";
import { schematicStringsAt } from "./image-traits.ts";
import { joinDocuments, parseByName } from "./impact.ts";
import { isWithin, pathOf, splitPath } from "./lookup.ts";
import { documentsIn, type SettingChange } from "./parse.ts";
import { kindInKey, readAll, readByDocument } from "./read.ts";

/** Lists a schematic's extensions without their publisher, such as `nut-client`. */
export const extensionsIn = (schematic: string): string[] =>
  schematicStringsAt(schematic, "customization", "systemExtensions").map((name) =>
    name.slice(name.lastIndexOf("/") + 1),
  );

/** Lists the services for which a config has an `ExtensionServiceConfig`, such as `ext-nut`. */
export const configuredServicesIn = (config: string): string[] =>
  [...readByDocument(documentsIn(config), "extensionServices").keys()].map(
    (id) => `ext-${id.slice(kindInKey(id).length + 1)}`,
  );

/** Whether a change adds or edits an `ExtensionServiceConfig`, which restarts its service. */
export const configuresService = ({ path, after }: SettingChange): boolean =>
  isWithin(path, "extensionServices") && !(path.length === 1 && after === undefined);

/**
 * Returns `base` with the settings of `source` that have to change together with the image: the
 * kernel modules, and which `ExtensionServiceConfig` documents exist. A module fails without its
 * extension, and an extension without its document or its module keeps the boot from ending.
 *
 * A document that both configs have stays as it is in `base`. Its edit needs no reboot, and so can
 * be tried and rolled back, which matters if the service is a VPN.
 */
export function withImageSettings(base: string, source: string): string {
  const settingsIn = (config: string) => [
    readAll(documentsIn(config), "kernelModules"),
    configuredServicesIn(config).sort(),
  ];
  if (isDeepStrictEqual(settingsIn(base), settingsIn(source))) return base;

  const [result, wanted] = [parseByName(base), parseByName(source)];
  for (const id of new Set([...result.keys(), ...wanted.keys()])) {
    const document = wanted.get(id);
    const isTaken =
      kindInKey(id) === pathOf("kernelModules", "document") ||
      (kindInKey(id) === pathOf("extensionServices", "document") && !(document && result.has(id)));
    if (isTaken && document) result.set(id, document);
    else if (isTaken) result.delete(id);
  }
  const section = splitPath(pathOf("kernelModules", "legacy")).slice(0, -1);
  const [main, kernel] = [result.get(""), wanted.get("")?.getIn(section, true)];
  if (kernel) main?.setIn(section, kernel);
  else main?.deleteIn(section);
  return joinDocuments(result);
}

/** Whether a version of Talos can read a config's kernel modules. Their documents came with 1.14. */
export const knowsModulesOf = (config: string, talosVersion: string): boolean =>
  !isOlder(talosVersion, "v1.14.0") ||
  readByDocument(documentsIn(config), "kernelModules").size === 0;

/**
 * Lists a schematic's NVIDIA extensions if they are of different release branches. NVIDIA's
 * libraries work only with the kernel module of exactly their own version.
 */
export function findMixedNvidiaBranches(schematic: string): string[] {
  const branchOf = (name: string) => /nvidia.*-(lts|production)$/.exec(name)?.[1];
  const ofNvidia = extensionsIn(schematic).filter(branchOf);
  return new Set(ofNvidia.map(branchOf)).size > 1 ? ofNvidia : [];
}
