/**
 * The settings that a node has to get no later than its reboot, because the boot needs them. Any
 * other setting follows an upgrade, so that it can be rolled back. extensions.ts has the settings
 * that belong to a schematic.
 */

import { isDeepStrictEqual } from "node:util";
import { isMapping } from "../util/values.ts";
import { minorOf } from "../util/versions.ts";
import { joinDocuments, parseByName, withoutChanges } from "./impact.ts";
import { bothForms, factAbout, overlaps, pathOf, splitPath } from "./lookup.ts";
import { changesBetween, documentsIn, type SettingChange } from "./parse.ts";
import { readSetting } from "./read.ts";
import type { Form } from "./settings/row.ts";

/** Whether a change is about the time, or about how a time server's name is resolved. */
const decidesTime = ({ path }: SettingChange) =>
  (["time", "nameservers", "staticHostNames"] as const).some((name) => overlaps(path, name));

/** Whether an edit may give a node other time servers, or change how it waits for them. */
export const editsTime = (before: string, after: string): boolean =>
  changesBetween(before, after).some(decidesTime);

/** Returns `base` with the time settings of `source`, and with the network that they may need. */
export function withTimeOf(base: string, source: string): string {
  if (!editsTime(base, source)) return base;
  const isTaken = (change: SettingChange) =>
    decidesTime(change) ||
    overlaps(change.path, "hostDns") ||
    factAbout(change.path, "topic") === "network";
  const others = changesBetween(base, source).filter((change) => !isTaken(change));
  return others.length > 0 ? withoutChanges(base, source, others) : source;
}

/**
 * Returns `base` with the image and the flags that `source` gives etcd, if a node needs them to go
 * from one version of Talos to another. Another minor version starts another etcd, or passes it
 * other flags, so the old image or an old flag may keep etcd from starting. A flag that is only added
 * can wait. The values are written in the form that `base` has, which the running Talos accepts.
 */
export function withEtcdOf(base: string, source: string, from: string, to: string): string {
  if (minorOf(from) === minorOf(to) || !replacesEtcdSetting(base, source)) return base;
  const [result, wanted] = [parseByName(base), parseByName(source)];
  const hasDocuments = readSetting(documentsIn(base), "etcd", "document") !== undefined;
  for (const name of ["etcdImage", "etcdFlags"] as const) {
    const value = bothForms
      .map((form) => placeOf(name, form))
      .map(({ id, keys }) => wanted.get(id)?.getIn(keys, true))
      .find((each) => each !== undefined);
    const { id, keys } = placeOf(name, hasDocuments ? "document" : "legacy");
    const document = result.get(id);
    if (value !== undefined) document?.setIn(keys, value);
    else if (document?.hasIn(keys)) document.deleteIn(keys);
  }
  return joinDocuments(result);
}

/** Returns the document that holds a setting in one form, and the keys within that document. */
function placeOf(name: "etcdImage" | "etcdFlags", form: Form) {
  const [first = "", ...rest] = splitPath(pathOf(name, form));
  return form === "legacy" ? { id: "", keys: [first, ...rest] } : { id: first, keys: rest };
}

/** Whether an edit changes etcd's image, or changes or removes one of its flags. */
function replacesEtcdSetting(before: string, after: string): boolean {
  const imageIn = (config: string) => readSetting(documentsIn(config), "etcdImage");
  const kept = etcdFlagsIn(after);
  return (
    imageIn(before) !== imageIn(after) ||
    Object.entries(etcdFlagsIn(before)).some(([flag, old]) => !isDeepStrictEqual(old, kept[flag]))
  );
}

/** Returns the flags that a config gives etcd, by name. */
export function etcdFlagsIn(config: string): Readonly<Record<string, unknown>> {
  const flags = readSetting(documentsIn(config), "etcdFlags");
  return isMapping(flags) ? flags : {};
}
