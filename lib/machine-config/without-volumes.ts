/** Takes data volumes out of a machine config. */

import { isSeq } from "yaml";
import { valueAt } from "../util/values.ts";
import { joinDocuments, parseByName } from "./impact.ts";
import { pathOf, splitPath } from "./lookup.ts";
import { documentsIn } from "./parse.ts";
import { readAll, readByDocument } from "./read.ts";
import { wantedVolumesIn } from "./volume-layout.ts";
import { volumeIdOf } from "./volumes.ts";

/** Returns a config without these volumes. An entry of `machine.disks` goes as a whole. */
export function withoutVolumes(config: string, ids: readonly string[] = []): string {
  if (ids.length === 0) return config;
  const [documents, result] = [documentsIn(config), parseByName(config)];
  for (const id of readByDocument(documents, "volumeProvisioning").keys())
    if (ids.includes(volumeIdOf(id))) result.delete(id);

  const isRemoved = (disk: unknown) =>
    wantedVolumesIn(config).some(
      ({ id, selector }) => ids.includes(id) && selector === valueAt(disk, "device"),
    );
  const [main, path] = [result.get(""), splitPath(pathOf("legacyDisks", "legacy"))];
  const [entries, disks] = [main?.getIn(path), readAll(documents, "legacyDisks")];
  if (isSeq(entries)) {
    entries.items = entries.items.filter((_, index) => !isRemoved(disks[index]));
    if (entries.items.length === 0) main?.deleteIn(path);
  }
  return joinDocuments(result);
}
