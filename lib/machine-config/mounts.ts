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
  const named = [...readByDocument(documents, "dataVolumeNames")].map(([documentId]) => ({
    id: volumeIdOf(documentId),
    path: `/var/mnt/${documentId.slice(kindInKey(documentId).length + 1)}`,
  }));
  const unmounted = wantedVolumesIn(config)
    .filter(({ type, filesystem }) => type === "directory" || !filesystem || filesystem === "swap")
    .map(({ id }) => id);
  return [...legacy, ...named.filter(({ id }) => !unmounted.includes(id))];
}
