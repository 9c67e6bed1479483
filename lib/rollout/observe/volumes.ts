/** Reads a running node's disks and volumes, and compares them with its configs. */

import { isDeepStrictEqual } from "node:util";
import { type BootPlacement, placeForBoot } from "../../machine-config/disk-names.ts";
import { type Mount, mountsIn } from "../../machine-config/mounts.ts";
import {
  editsVolumes,
  isSystemVolume,
  wantedVolumesIn,
} from "../../machine-config/volume-layout.ts";
import {
  diskIdentityOf,
  type Placement,
  type Storage,
} from "../../machine-config/volume-placement.ts";
import type { ReadContext } from "../model/context.ts";
import type { Hardware } from "../model/health-snapshot.ts";
import { hasContent } from "./data/files.ts";

/** What a boot with one config would do with a node's disks and files. */
export interface ObservedBoot {
  readonly placements: readonly BootPlacement[];
  /** The volumes that are not mounted now, and whose directories have files. */
  readonly covered: readonly Mount[];
}

/** What the next boot would do with a node's active config, and with its declared config. */
export type ObservedVolumes = Record<"active" | "declared", ObservedBoot>;

/**
 * Whether Talos has yet to create an unchanged volume: it waits for another volume, or its disk has
 * gone since the boot. Talos keeps trying to create a failed volume, so no change brings that about.
 */
export const awaitsCreation = ({ status, outcome }: Placement) =>
  "targets" in outcome && (status?.phase === "waiting" || status?.phase === "ready");

/** Whether an edit changes a volume, or anything that decides whether one is mounted. */
export const editsStorage = (active: string, config: string): boolean =>
  editsVolumes(active, config) || !isDeepStrictEqual(mountsIn(active), mountsIn(config));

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
  if (isPlain && !editsStorage(active, declared)) return undefined;
  const [storage, systemDisk] = await Promise.all([
    readStorage(context, address),
    context.talos.systemDisk(address),
  ]);
  const activeMounts = mountsIn(active);
  const isMounted = ({ path }: Mount) =>
    activeMounts.some((each) => each.path === path && storage.statuses[each.id]?.phase === "ready");
  const isLocked = (id: string) =>
    storage.contents.some(
      ({ device, format }) => device === storage.statuses[id]?.device && format === "luks",
    );
  // Talos keeps looking for an existing volume, and keeps trying to open a locked one. So only an
  // edit of such a volume mounts it, and a boot does not.
  const isAwaited = (mount: Mount) =>
    activeMounts.some((each) => isDeepStrictEqual(each, mount)) &&
    (isLocked(mount.id) || !wantedVolumesIn(active).some(({ id }) => id === mount.id));
  const read = async (config: string): Promise<ObservedBoot> => {
    const placements = await placeForBoot(config, storage, systemDisk?.dev_path, before?.volumes);
    const failing = placements
      .filter(({ outcome }) => outcome.type === "fails" || outcome.type === "conflict")
      .map(({ volume }) => volume.id);
    const coming = mountsIn(config).filter(
      (each) => !isMounted(each) && !isAwaited(each) && !failing.includes(each.id),
    );
    return { placements, covered: await selectCovering(context, address, coming) };
  };
  const now = await read(active);
  return { active: now, declared: declared === active ? now : await read(declared) };
}

/** Reads what the next boot does with a node's active config. */
export async function readBoot(
  context: ReadContext,
  address: string,
  active: string,
): Promise<ObservedBoot> {
  const volumes = await readPlacements(context, address, { active, declared: active }, undefined);
  return volumes?.active ?? { placements: [], covered: [] };
}

/** Selects the mounts whose directories have files that are not on a volume mounted right there. */
async function selectCovering({ talos }: ReadContext, address: string, mounts: readonly Mount[]) {
  const withFiles: Mount[] = [];
  for (const mount of mounts)
    if (await hasContent(talos, address, mount.path)) withFiles.push(mount);
  if (withFiles.length === 0) return [];
  // This comes last, because a booting node may have mounted the volume in the meantime.
  const partitions = await talos.partitions(address);
  return withFiles.filter(({ path }) => !partitions.some(({ mountPath }) => mountPath === path));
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
