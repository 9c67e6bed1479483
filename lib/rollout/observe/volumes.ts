/** Reads a running node's disks and volumes, and compares them with its configs. */

import {
  editsVolumes,
  isSystemVolume,
  wantedVolumesIn,
} from "../../machine-config/volume-layout.ts";
import {
  diskIdentityOf,
  type Placement,
  placeVolumes,
  type Storage,
} from "../../machine-config/volume-placement.ts";
import type { ReadContext } from "../model/context.ts";
import type { Hardware } from "../model/health-snapshot.ts";

/** What the next boot would do with the volumes of a node's active and of its declared config. */
export type ObservedVolumes = Record<"active" | "declared", readonly Placement[]>;

async function readStorage({ talos }: ReadContext, address: string): Promise<Storage> {
  const [disks, contents, { volumes: statuses = {} }] = await Promise.all([
    talos.blockDevices(address, "configured"),
    talos.diskContents(address, "configured"),
    talos.osSettings(address, ["volume"]),
  ]);
  return { disks, contents, statuses };
}

/**
 * Places a node's volumes. Undefined if it has only Talos's own, unencrypted and unchanged.
 *
 * @param before - The node's hardware before its unfinished change, if it has one.
 * @throws {ClientError} If a request fails.
 */
export async function readPlacements(
  context: ReadContext,
  address: string,
  { active, declared }: Record<keyof ObservedVolumes, string>,
  before: Hardware | undefined,
): Promise<ObservedVolumes | undefined> {
  const isPlain = wantedVolumesIn(active).every(
    ({ id, isEncrypted }) => isSystemVolume(id) && !isEncrypted,
  );
  if (isPlain && !editsVolumes(active, declared)) return undefined;
  const [storage, systemDisk] = await Promise.all([
    readStorage(context, address),
    context.talos.systemDisk(address),
  ]);
  const place = (config: string) =>
    placeVolumes(config, storage, systemDisk?.dev_path, before?.volumes);
  return { active: await place(active), declared: await place(declared) };
}

/** Identifies the disk of each volume that is ready, by the volume's ID. */
export async function readVolumeDisks(context: ReadContext, address: string) {
  const storage = await readStorage(context, address);
  const entries = Object.entries(storage.statuses).flatMap(([id, { phase, device }]) => {
    const identity = phase === "ready" && diskIdentityOf(storage, device);
    return identity ? [[id, identity] as const] : [];
  });
  return Object.fromEntries(entries);
}
