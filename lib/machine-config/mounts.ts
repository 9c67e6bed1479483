/** Reads the directories over which a machine config mounts a volume. */

import { posix } from "node:path";
import { valueAt } from "../util/values.ts";
import { documentsIn } from "./parse.ts";
import { kindInKey, readAll, readByDocument } from "./read.ts";
import { wantedVolumesIn } from "./volume-layout.ts";
import { volumeIdOf } from "./volumes.ts";

/** A data volume with a filesystem of its own. */
export interface Mount {
  /** Talos's ID of the volume. */
  readonly id: string;
  readonly path: string;
  /** Its whole document, which includes its keys. Absent for `machine.disks`. */
  readonly document?: unknown;
}

/** Lists a config's mounts. Raw volumes, swap and directories have none. */
export function mountsIn(config: string): Mount[] {
  const documents = documentsIn(config);
  const legacy = readAll(documents, "legacyDisks").flatMap((disk) =>
    [valueAt(disk, "partitions") ?? []].flat().map((partition, index) => ({
      id: `${valueAt(disk, "device")}-${index + 1}`,
      path: posix.resolve("/", String(valueAt(partition, "mountpoint"))),
    })),
  );
  const created = wantedVolumesIn(config);
  const named = [...readByDocument(documents, "dataVolumeNames").keys()].flatMap(
    (documentId): Mount[] => {
      const id = volumeIdOf(documentId);
      const path = `/var/mnt/${documentId.slice(kindInKey(documentId).length + 1)}`;
      const volume = created.find((each) => each.id === id);
      const hasMount =
        !volume ||
        (volume.type !== "directory" && ![undefined, "swap"].includes(volume.filesystem));
      return hasMount ? [{ id, path, document: documents.get(documentId) }] : [];
    },
  );
  return [...legacy, ...named];
}
