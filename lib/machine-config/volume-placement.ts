/**
 * Works out what a boot does with each volume of a config: Talos finds the volume on a disk, or
 * creates it. Talos leaves a volume alone while it is ready, so this is the only way to learn what
 * an edit of such a volume will do.
 *
 * @see locate.go, disk.go and format.go in Talos's controllers/block/internal/volumes
 */
import type { Disk, DiskContent } from "../clients/talos/api.ts";
import type { VolumeStatus } from "../clients/talos/diagnostics.ts";
import { isAttached, unrecognizedOn } from "./disk-contents.ts";
import { DiskModel } from "./disk-model.ts";
import { selectDisks } from "./install-disk.ts";
import { growthLimitOf, minGrowthBytes } from "./volume-growth.ts";
import { needsNoDisk, type WantedVolume, wantedVolumesIn } from "./volume-layout.ts";

/** A machine's disks, what is on them, and which volumes Talos has set up. */
export interface Storage {
  readonly disks: readonly Disk[];
  readonly contents: readonly DiskContent[];
  /** By volume ID. */
  readonly statuses: Readonly<Record<string, VolumeStatus>>;
}

/** A disk that Talos may write a new volume to. */
export interface Target {
  readonly disk: Disk;
  /** Whether Talos only adds a partition to the disk's GPT. */
  readonly usesFreeSpace: boolean;
  /** What Talos overwrites, because it does not recognize that content. */
  readonly overwrites: readonly DiskContent[];
}

/** What the next boot does with a volume. */
type Outcome =
  /** `kept` is the volume that the node uses now. `found` exists, but is not in use. */
  | { readonly type: "kept" | "found" }
  /**
   * Talos formats the first target, or another one if the disks appear in another order. There are
   * none if the machine's disks are unknown.
   */
  | { readonly type: "new"; readonly targets: readonly Target[] }
  /** The selector cannot be evaluated, so every disk that Talos could use is a target. */
  | { readonly type: "unknown"; readonly targets: readonly Target[] }
  /** Talos neither finds nor creates the volume. `matches` are the disks that it selects. */
  | { readonly type: "fails"; readonly reason: FailureReason; readonly matches: readonly Disk[] }
  /** Talos creates no further partition while an earlier volume fails. */
  | { readonly type: "fails"; readonly reason: "earlier volume"; readonly earlier: string }
  /** The volume, or the place that it selects, has another value than the config. */
  | {
      readonly type: "conflict";
      readonly in: Property;
      readonly is: string;
      readonly wanted: string;
    };

type FailureReason = "no disk" | "several disks" | "no room" | "system_disk";
type Property = "type" | "disk" | "filesystem" | "encryption";

/** A volume, its status now, and what the next boot does with it. */
export interface Placement {
  readonly volume: WantedVolume;
  readonly status: VolumeStatus | undefined;
  /** Whether the node has this volume now. A volume whose disk has gone stays `ready`. */
  readonly isInUse: boolean;
  /** Whether the next boot makes the volume's partition larger. */
  readonly grows?: boolean;
  readonly outcome: Outcome;
}

/** Lists the disks that Talos may write to for a volume. */
export const targetsOf = ({ outcome }: Placement) => ("targets" in outcome ? outcome.targets : []);

/**
 * Identifies the disk that a partition or a whole disk is on, whatever its name is during this boot.
 * Many virtual disks have no serial number. The UUID of the partition or filesystem then stands in.
 */
export function diskIdentityOf(
  { disks, contents }: Storage,
  device: string | undefined,
): string | undefined {
  const content = contents.find((each) => each.device === device);
  const disk = disks.find(({ dev_path }) => dev_path === (content?.parent || device));
  return disk?.wwid || disk?.serial || content?.uuid;
}

/**
 * Places a config's volumes on a machine's disks, in Talos's order.
 *
 * @param systemDisk - The path of Talos's disk. If it is undefined, no selector can be evaluated.
 * @param formerDisks - By volume ID, the `diskIdentityOf` that a volume may return to.
 */
export async function placeVolumes(
  config: string,
  storage: Storage,
  systemDisk: string | undefined,
  formerDisks: Readonly<Record<string, string>> = {},
): Promise<Placement[]> {
  const modelOf = modelsOf(storage);
  const placements: Placement[] = [];
  for (const volume of wantedVolumesIn(config)) {
    const status = storage.statuses[volume.id];
    const needsDisks = volume.type === "partition" || volume.type === "disk";
    const matches =
      needsDisks && systemDisk
        ? await selectDisks(volume.selector, storage.disks, systemDisk)
        : undefined;
    const isReady = status?.phase === "ready";
    const inUse = storage.contents.find(({ device }) => isReady && device === status.device);
    const isInUse = inUse !== undefined || (isReady && needsNoDisk(status.type));
    const formerDisk = formerDisks[volume.id];
    const search = { ...storage, volume, status, inUse, matches, formerDisk, modelOf };
    const outcome = find(search) ?? create(search, placements.find(holdsUpOthers));
    const models = storage.disks.map(modelOf);
    const grows = !!inUse && models.some((model) => model.growthOf(volume) > minGrowthBytes);
    // A volume that is ready keeps its size until the next boot, which an edit precedes.
    if (outcome.type === "found") for (const model of models) model.grow(volume);
    placements.push({ volume, status, isInUse, grows, outcome });
  }
  return placements;
}

function modelsOf({ disks, contents }: Storage): Search["modelOf"] {
  const models = new Map(disks.map((disk) => [disk, new DiskModel(disk, contents)]));
  return (disk) => models.get(disk) ?? new DiskModel(disk, contents);
}

/** Whether Talos certainly fails to set up a volume. One that is ready stays so until a boot. */
const holdsUpOthers = ({ status, outcome }: Placement) =>
  status?.phase !== "ready" &&
  (outcome.type === "fails" || (outcome.type === "conflict" && outcome.in === "filesystem"));

/** Lists what a boot would write to if a volume's selector matched only this disk. */
export function targetsOn(disk: Disk, volume: WantedVolume, storage: Storage): readonly Target[] {
  const unused = { status: undefined, inUse: undefined, formerDisk: undefined };
  const search = { ...storage, ...unused, volume, matches: [disk], modelOf: modelsOf(storage) };
  const outcome = find(search) ?? create(search);
  return "targets" in outcome ? outcome.targets : [];
}

/** Like `placeVolumes` without the machine: the volumes of its config `active` count as real. */
export function placeUnread(config: string, active: string | undefined): Placement[] {
  return wantedVolumesIn(config).map((volume) => {
    const old = active && wantedVolumesIn(active).find(({ id }) => id === volume.id);
    const isThere = old || needsNoDisk(volume.type);
    const fallback: Outcome = isThere ? { type: "kept" } : { type: "new", targets: [] };
    const outcome = (old && findConflict(old, volume)) || findBadLocator(volume) || fallback;
    const grows = !!old && growthLimitOf(volume) > growthLimitOf(old);
    return { volume, status: undefined, isInUse: false, grows, outcome };
  });
}

interface Search extends Storage {
  readonly volume: WantedVolume;
  readonly status: VolumeStatus | undefined;
  /** The partition or disk that the volume is on now. */
  readonly inUse: DiskContent | undefined;
  /** The disks that the volume's selector matches. Undefined if that is unknown. */
  readonly matches: readonly Disk[] | undefined;
  readonly formerDisk: string | undefined;
  /** A disk as the earlier volumes have left it. */
  readonly modelOf: (disk: Disk) => DiskModel;
}

/** Looks for a volume as a boot does. Undefined if Talos would go on to create a partition. */
function find(search: Search): Outcome | undefined {
  const { volume, status, contents } = search;
  if (volume.type === "array") return { type: "unknown", targets: [] };
  const labelled = contents.find(({ parent, label }) => parent && label === volume.id);
  // A volume that has failed is what its disk says, because its status only repeats the config.
  const type = status?.phase === "ready" ? status.type : status && labelled && "partition";
  const problem = findConflict({ type }, volume) ?? findBadLocator(volume);
  if (problem) return problem;
  if (needsNoDisk(volume.type)) return { type: "kept" };
  return volume.type === "disk" ? findWholeDisk(search) : findPartition(search, labelled);
}

/** Talos finds a partition by its label, or one of `machine.disks` by its disk and its number. */
function findPartition(search: Search, labelled: DiskContent | undefined): Outcome | undefined {
  const { inUse, contents, matches: [selected] = [] } = search;
  const { partitionNumber, filesystem, isEncrypted } = search.volume;
  const numbered = contents.find(
    ({ parent, device }) =>
      parent && parent === selected?.dev_path && Number(/\d+$/.exec(device)) === partitionNumber,
  );
  const content = inUse ?? (partitionNumber ? numbered : labelled);
  // Talos takes a disk with an MBR for blank, so it does not find the partitions on that disk.
  if (content?.format === undefined) return undefined;
  const needsFormatting = !inUse && !content.format && (filesystem || isEncrypted);
  if (!needsFormatting) return judgeContent(search, content);
  // A partition without the volume's label may hold NTFS, and a raw volume may hold anything.
  const overwrites = partitionNumber || !filesystem ? [content] : [];
  const targets = search.disks
    .filter(({ dev_path }) => dev_path === content.parent)
    .map((disk) => ({ disk, usesFreeSpace: true, overwrites }));
  return { type: "new", targets };
}

/** Talos does not define `system_disk` when it looks for a volume that takes a whole disk. */
const findBadLocator = ({ type, selector }: WantedVolume): Outcome | undefined =>
  type === "disk" && /\bsystem_disk\b/.test(selector)
    ? { type: "fails", reason: "system_disk", matches: [] }
    : undefined;

/** A whole disk has no label, so Talos finds it by its selector at each boot. */
function findWholeDisk(search: Search): Outcome {
  const { volume, inUse, formerDisk } = search;
  const blankDisks = search.disks.filter((disk) => !disk.readonly && !formatOf(search, disk));
  if (!search.matches)
    return { type: "unknown", targets: blankDisks.map((disk) => asTarget(search, disk)) };
  const matches = search.matches.filter(
    (disk) => !inUse || disk.dev_path === inUse.device || !appearsLater(disk, inUse.device),
  );
  const [disk, another] = matches;
  if (!disk || another)
    return { type: "fails", reason: another ? "several disks" : "no disk", matches };

  const path = disk.dev_path;
  const returns = formerDisk !== undefined && formerDisk === diskIdentityOf(search, path);
  if (inUse && inUse.device !== path && !returns)
    return { type: "conflict", in: "disk", is: inUse.device, wanted: path };
  if (inUse?.device === path) return judgeContent(search, inUse);
  const model = search.modelOf(disk);
  if (model.format === "gpt" && !formatOf(search, disk))
    return judgeContent(search, { device: path, format: "another volume's new partition" });
  if (model.format) return judgeContent(search, { device: path, format: model.format });
  if (disk.readonly) return { type: "fails", reason: "no room", matches };
  model.format = volume.isEncrypted ? "luks" : (volume.filesystem ?? "");
  return { type: "new", targets: [asTarget(search, disk)] };
}

/** Whether a disk appears only after a boot has looked for the volume on `device`. */
const appearsLater = (disk: Disk, device: string) =>
  // Talos maps an encrypted volume once it has found it.
  isAttached(disk) || (disk.secondary_disks ?? []).some((name) => `/dev/${name}` === device);

/** Compares a volume with the one that is on its partition or disk. */
function judgeContent({ volume, status, inUse }: Search, content: DiskContent): Outcome {
  // Only the status shows what is inside an encrypted volume, or that a raw volume has no encryption.
  if (content === inUse) {
    const actual = { isEncrypted: !!status?.keyTypes?.length, filesystem: status?.filesystem };
    return findConflict(actual, volume) ?? { type: "kept" };
  }
  const isEncrypted = content.format === "luks";
  // Whoever uses a raw volume may put anything there, including an encryption of their own.
  const takesAnything = !volume.filesystem && !volume.isEncrypted;
  const actual = { isEncrypted, filesystem: isEncrypted ? undefined : content.format };
  return (!takesAnything && findConflict(actual, volume)) || { type: "found" };
}

/** Returns the first difference between a volume and what is known of the real one. */
function findConflict(
  actual: { type?: string; filesystem?: string; isEncrypted?: boolean },
  { type, filesystem, isEncrypted }: WantedVolume,
): Outcome | undefined {
  const conflict = (property: Property, is: string, wanted: string) =>
    ({ type: "conflict", in: property, is, wanted }) as const;
  if (actual.type && actual.type !== type) return conflict("type", actual.type, type);
  const [is, wanted] = isEncrypted ? ["unencrypted", "encrypted"] : ["encrypted", "unencrypted"];
  if (actual.isEncrypted === !isEncrypted) return conflict("encryption", is, wanted);
  // A status spells `swap` as `swapi`.
  return filesystem && actual.filesystem && !actual.filesystem.startsWith(filesystem)
    ? conflict("filesystem", actual.filesystem, filesystem)
    : undefined;
}

/**
 * Finds the disks that have room for a new partition, and takes its space from the first.
 *
 * @param failed - An earlier volume that Talos cannot set up.
 */
function create(search: Search, failed?: Placement): Outcome {
  const { volume, modelOf } = search;
  const matches = (search.matches ?? search.disks).filter(({ readonly }) => !readonly);
  const usable = matches.filter((disk) => modelOf(disk).accepts(volume));
  const targets = usable.map((disk) => {
    const target = asTarget(search, disk);
    return { ...target, overwrites: [...target.overwrites, ...modelOf(disk).overlappedBy(volume)] };
  });
  if (!search.matches) return { type: "unknown", targets };
  const [first] = usable;
  if (!first) return { type: "fails", reason: matches.length > 0 ? "no room" : "no disk", matches };
  if (failed) return { type: "fails", reason: "earlier volume", earlier: failed.volume.id };
  const isAdded = modelOf(first).add(volume);
  return isAdded
    ? { type: "new", targets }
    : { type: "fails", reason: "no room", matches: [first] };
}

const formatOf = ({ contents }: Storage, { dev_path }: Disk) =>
  contents.find(({ device }) => device === dev_path)?.format;

function asTarget(storage: Storage, disk: Disk): Target {
  const usesFreeSpace = formatOf(storage, disk) === "gpt";
  const partitions = storage.contents.filter(({ parent }) => parent === disk.dev_path);
  const unrecognized = unrecognizedOn(disk, storage.disks, storage.contents);
  return { disk, usesFreeSpace, overwrites: usesFreeSpace ? [] : [...unrecognized, ...partitions] };
}
