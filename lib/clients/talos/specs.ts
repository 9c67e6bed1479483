/** Interprets the specs of Talos's resources. */

import { posix } from "node:path";
import {
  type Disk,
  type DiskContent,
  type ExistingInstallation,
  type HardwareIds,
  type Partition,
  plainSchematic,
} from "./api.ts";
import { required } from "./errors.ts";
import type { Resource, Spec } from "./resources.ts";

/** Lists the volumes that have a block device. */
export function readPartitions(volumes: readonly Resource<"volumestatus">[]): Partition[] {
  const mountSpecs = new Map(volumes.map(({ metadata, spec }) => [metadata.id, spec.mountSpec]));
  // A path is relative to the parent volume. Its ID is a name such as EPHEMERAL, or its own path.
  const mountPathOf = (id: string): string | undefined => {
    const { targetPath, parentId } = mountSpecs.get(id) ?? {};
    const parentPath = parentId ? (mountPathOf(parentId) ?? parentId) : "";
    return targetPath ? posix.resolve("/", parentPath, targetPath) : undefined;
  };
  return volumes.flatMap(({ metadata: { id }, spec: { location, phase } }) => {
    const mountPath = phase === "ready" ? mountPathOf(id) : undefined;
    return location ? [{ label: id, device: location, mountPath }] : [];
  });
}

/** Returns the schematic ID among a node's extensions. Empty for a custom image without one. */
export function schematicIn(extensions: readonly Resource<"extensions">[]): string {
  // Sidero Labs' own installer image names no schematic, and is equivalent to the empty one.
  if (extensions.length === 0) return plainSchematic;
  return (
    extensions.find(({ spec }) => spec.metadata.name === "schematic")?.spec.metadata.version ?? ""
  );
}

/** Describes the local, writable disks, by WWID or serial number. */
export function describePhysicalDisks(disks: readonly Disk[]): Record<string, string> {
  // Linux also lists attached network volumes as disks.
  const physical = disks.filter(
    (disk) =>
      (disk.wwid || disk.serial) &&
      !disk.readonly &&
      !disk.cdrom &&
      !/virtual|session/.test(disk.bus_path ?? ""),
  );
  return Object.fromEntries(
    physical.map(({ wwid, serial = "", dev_path, model = "" }) => [
      wwid || serial,
      `${dev_path} (${model} ${serial})`,
    ]),
  );
}

/**
 * Describes what Talos has found on each disk and partition, and adds the partitions that only the
 * kernel has found. Talos reads no partition table but GPT, and takes a disk with an MBR for blank.
 */
export function readDiskContents(
  volumes: readonly Resource<"discoveredvolumes">[],
  devices: readonly Resource<"blockdevices">[],
): DiskContent[] {
  const placeOf = ({ metadata, spec }: Resource<"discoveredvolumes" | "blockdevices">) => ({
    device: `/dev/${metadata.id}`,
    parent: spec.parent && `/dev/${spec.parent}`,
  });
  const discovered = volumes.map(({ metadata, spec }) => ({
    ...placeOf({ metadata, spec }),
    label: spec.partition_label ?? spec.label,
    format: spec.name,
    uuid: spec.partition_uuid ?? spec.uuid,
    bytes: spec.size,
    offset: spec.offset,
  }));
  const ids = new Set(volumes.map(({ metadata }) => metadata.id));
  const others = devices.filter(
    ({ metadata, spec }) => spec.type === "partition" && !ids.has(metadata.id),
  );
  return [...discovered, ...others.map(placeOf)];
}

/** Describes the Talos installation on a machine's disk, based on its partition labels. */
export function readInstallation(
  volumes: readonly Resource<"discoveredvolumes">[],
  talosVersion: string,
): ExistingInstallation {
  const labelled = (...labels: string[]) =>
    volumes.filter(({ spec }) => labels.includes(spec.partition_label ?? ""));
  return {
    talosVersion,
    disk: required(labelled("META", "BOOT", "EFI")[0]?.spec.parent, "system disk"),
    dataPartition: labelled("EPHEMERAL", "ETCD")[0]?.metadata.id,
    bootable: labelled("BOOT", "EFI").every(({ spec }) => spec.name),
  };
}

/** Returns the schematic's YAML, which Image Factory stores in a virtual extension. */
export const schematicTextIn = (extensions: readonly Resource<"extensions">[]) =>
  extensions.find(({ spec }) => spec.metadata.name === "schematic")?.spec.metadata.extraInfo;

/**
 * Extracts a machine's identifiers. It prefers permanent MAC addresses, because a bond or a config
 * replaces the current ones.
 */
export function readHardwareIds(
  links: readonly Spec<"links">[],
  system: Spec<"systeminformation"> | undefined,
): HardwareIds {
  const macs = links
    .filter(({ type }) => type === "ether")
    .map(({ kind, permanentAddr, hardwareAddr }) => permanentAddr || (kind ? "" : hardwareAddr));
  return {
    macs: [...new Set(macs.filter(Boolean))],
    serial: system?.serialnumber?.trim() || undefined,
    uuid: system?.uuid || undefined,
  };
}
