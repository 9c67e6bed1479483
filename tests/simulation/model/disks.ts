/** A fake machine's disks, and what is written on them. `volumes.ts` has what Talos does there. */
import type { Disk as BlockDevice, DiskContent } from "../../../lib/clients/talos/api.ts";
import { talosctlError } from "../../../lib/clients/talos/errors.ts";
import { ClientError } from "../../../lib/util/errors.ts";
import type { KeySlots } from "./luks.ts";
import type { Machine } from "./machine.ts";
import { bytesOf, GiB, MiB } from "./volume-specs.ts";

/** A filesystem, with the files that a test has put there. */
export interface Filesystem {
  readonly type: string;
  readonly uuid: string;
  readonly files: Set<string>;
}

/** A disk or a partition. If it has key slots, its filesystem is encrypted. */
export interface Device {
  bytes: number;
  keySlots?: KeySlots;
  filesystem?: Filesystem;
}

/** An entry of a partition table. */
export interface DiskPartition extends Device {
  readonly number: number;
  readonly offset: number;
  readonly uuid: string;
  readonly label?: string;
}

/** A disk. Its serial number lasts, whereas its name can change at a boot. */
export interface Disk extends Device {
  readonly serial: string;
  /** For example `sda`. */
  name: string;
  table?: "gpt" | "mbr";
  partitions: DiskPartition[];
  /** How a storage driver has attached it for a pod, whose raw data it then holds. */
  readonly attachedBy?: keyof typeof attachments;
}

const attachments = {
  iscsi: { transport: "iscsi", bus_path: "/platform/host2/session1/target2:0:0/2:0:0:1" },
  rbd: { transport: "", bus_path: "/rbd/0" },
  nvmeOf: { transport: "nvme", bus_path: "/virtual", model: "SPDK bdev Controller" },
};

/** The filesystems that Talos's own prober does not know. udev knows all but `raw` data. */
const unknownToTalos = ["ntfs", "exfat", "bitlocker", "raw"];

/** The UUID that udev finds on a whole disk, if any. */
const uuidOf = ({ filesystem }: Disk) =>
  filesystem?.type === "raw" ? undefined : filesystem?.uuid;

/** A further disk. */
export interface NewDisk {
  /** By default `disk-<name>`. */
  readonly serial?: string;
  /** By default `64GiB`. */
  readonly size?: string;
  /**
   * Where another system has left files: in one partition that fills the disk, or in a filesystem
   * on the whole disk. The disk is blank by default.
   */
  readonly holds?: "mbr" | "gpt" | "filesystem";
  /** The type of that filesystem. By default `ext4`. With `raw`, it has no signature. */
  readonly format?: string;
  readonly attachedBy?: Disk["attachedBy"];
}

const foreignFile = "foreign";
const bootPartitions = [
  ["EFI", 100 * MiB, "vfat"],
  ["BIOS", MiB],
  ["BOOT", 2000 * MiB, "xfs"],
  ["META", MiB, "talosmeta"],
] as const;

/** The path of a disk, or of one of its partitions. */
export const pathOf = ({ name }: Disk, partition?: DiskPartition) =>
  `/dev/${name}${partition ? `${/\d$/.test(name) ? "p" : ""}${partition.number}` : ""}`;

/** What Talos recognizes on a device. It takes a disk with an MBR, or with NTFS, for blank. */
export function formatOf(device: Device | Disk): string {
  if ("table" in device && device.table === "gpt") return "gpt";
  const type = device.keySlots ? "luks" : (device.filesystem?.type ?? "");
  return unknownToTalos.includes(type) ? "" : type;
}

/** The partitions that Talos knows. */
export const gptPartitionsOf = ({ table, partitions }: Disk) => (table === "gpt" ? partitions : []);

/** The free ranges of a disk, as if it had a GPT. */
export function gapsOf(disk: Disk): { offset: number; bytes: number }[] {
  const used = gptPartitionsOf(disk).toSorted((a, b) => a.offset - b.offset);
  const starts = [MiB, ...used.map(({ offset, bytes }) => offset + bytes)];
  return starts
    .map((offset, index) => ({ offset, bytes: (used[index]?.offset ?? disk.bytes - MiB) - offset }))
    .filter(({ bytes }) => bytes > 0);
}

const filesystemsOn = (disk: Disk) =>
  [disk, ...disk.partitions].flatMap(({ filesystem }) => filesystem ?? []);

/** Whether a disk has the files that another system has left there. */
export const hasForeignFiles = (disk: Disk) =>
  filesystemsOn(disk).some(({ files }) => files.has(foreignFile));

/** Makes a disk blank. */
export function erase(disk: Disk): void {
  Object.assign(disk, { table: undefined, keySlots: undefined, filesystem: undefined });
  disk.partitions = [];
}

/** Whether a debug container reads only zeros at the beginning of a disk. */
export function beginsWithZeros({ disks, registryError }: Machine, device: string): boolean {
  if (registryError) throw talosctlError(`failed to pull image: ${registryError}`);
  const disk = disks.all.find((each) => pathOf(each) === device);
  if (!disk) throw new ClientError("unavailable", `a debug container could not read ${device}`);
  return !disk.table && !disk.keySlots && !disk.filesystem;
}

/** A disk as `talosctl get disks` shows it, which is also what a selector sees. */
export const blockDeviceOf = (disk: Disk): BlockDevice => ({
  dev_path: pathOf(disk),
  serial: disk.serial,
  symlinks: [
    `/dev/disk/by-id/ata-${disk.serial}`,
    ...(uuidOf(disk) ? [`/dev/disk/by-uuid/${uuidOf(disk)}`] : []),
  ],
  transport: "sata",
  size: disk.bytes,
  pretty_size: `${Math.round(disk.bytes / 1e9)} GB`,
  model: "QEMU HARDDISK",
  ...(disk.attachedBy && attachments[disk.attachedBy]),
});

/** A disk and its partitions, as Talos has discovered them. */
export function contentsOf(disk: Disk): DiskContent[] {
  const parent = pathOf(disk);
  const describe = (partition: DiskPartition) => {
    const { label, uuid, bytes, offset } = partition;
    const place = { device: pathOf(disk, partition), parent };
    if (disk.table === "mbr") return place;
    return { ...place, label, format: formatOf(partition), uuid, bytes, offset };
  };
  const format = formatOf(disk);
  const uuid = format ? disk.filesystem?.uuid : undefined;
  return [{ device: parent, format, uuid, bytes: disk.bytes }, ...disk.partitions.map(describe)];
}

/** The names by which a user consents to losing a disk's filesystem, or some of its partitions. */
export const consentNamesOf = (disk: Disk, partitions = disk.partitions): string[] => [
  ...(disk.filesystem ? [uuidOf(disk) ?? disk.serial] : []),
  ...partitions.map(({ uuid, number }) =>
    disk.table === "mbr" ? `${disk.serial}#${number}` : uuid,
  ),
];

/** The UUID of the partition `u-media`, which a machine's second disk has at first. */
export const dataPartitionOf = ({ hostname }: { hostname: string }) => `uuid-of-${hostname}-media`;

/**
 * A machine's disks. At first it has two of 64 GiB: the blank `sda` with the serial number `system`,
 * and `sdb` with the serial number `data`, of which the partition `u-media` takes 16 GiB.
 */
export class Disks {
  /** The disks that the kernel sees, in the order of their names. */
  all: Disk[] = [];
  /** The disk that has Talos. Talos stays there, whichever disk a config names. */
  system: Disk | undefined;
  /** The disk that has not come up at the last boot. */
  missing: Disk | undefined;
  /** Counts how often a disk has come or gone, or has got another name. */
  changes = 0;
  /** Counts those of the changes in which two disks have swapped their names at a boot. */
  swaps = 0;
  readonly #hostname: string;
  readonly #onChange: () => void;
  #nextSwap: [string, string] | undefined;
  #uuids = 0;

  constructor(hostname: string, onChange: () => void) {
    this.#hostname = hostname;
    this.#onChange = onChange;
    const bytes = 64 * GiB;
    const uuid = dataPartitionOf({ hostname });
    const media = { number: 1, offset: MiB, bytes: 16 * GiB, label: "u-media", uuid };
    const partitions = [{ ...media, filesystem: this.newFilesystem("xfs") }];
    this.all = [
      { serial: "system", name: "sda", bytes, partitions: [] },
      { serial: "data", name: "sdb", bytes, table: "gpt", partitions },
    ];
  }

  /** Returns the disk that has this name now, or this serial number. */
  get(nameOrSerial: string): Disk {
    const disk = this.all.find(({ name, serial }) => [name, serial].includes(nameOrSerial));
    if (!disk) throw new Error(`${this.#hostname} has no disk ${nameOrSerial}`);
    return disk;
  }

  /** Plugs in a disk. */
  add(name: string, options: NewDisk = {}): Disk {
    const { serial = `disk-${name}`, size = "64GiB", holds, format = "ext4", attachedBy } = options;
    const disk: Disk = { serial, name, bytes: bytesOf(size), partitions: [], attachedBy };
    if (holds) {
      const device = holds === "filesystem" ? disk : this.addPartition(disk, disk.bytes - 2 * MiB);
      device.filesystem = this.newFilesystem(format);
      device.filesystem.files.add(foreignFile);
      if (holds === "mbr") disk.table = "mbr";
    }
    this.#set([...this.all, disk]);
    return disk;
  }

  /** Simulates a permanent disk failure, which Talos detects at the next boot. */
  remove(name: string): void {
    const disk = this.get(name);
    this.#set(this.all.filter((other) => other !== disk));
  }

  /** Puts another disk in the place of a disk. */
  replace(name: string, disk: NewDisk = {}): Disk {
    this.remove(name);
    return this.add(name, { serial: `new-${name}`, ...disk });
  }

  /** Gives a disk another name. A disk that has that name gets the first disk's old name. */
  rename(name: string, newName: string): void {
    // A missing disk keeps a name too, or two disks would have the same one after its return.
    const known = this.all.concat(this.missing ?? []);
    const [disk, other] = [name, newName].map((each) => known.find((it) => it.name === each));
    if (disk) disk.name = newName;
    if (other) other.name = name;
    this.#set(this.all);
  }

  /** Lets two disks swap their names at the next boot. They keep the new names. */
  swapAtNextBoot(name: string, otherName: string): void {
    this.#nextSwap = [name, otherName];
  }

  /** Cancels `swapAtNextBoot`. */
  keepNames(): void {
    this.#nextSwap = undefined;
  }

  /** Whether the files that a disk was added with are still there. */
  hasForeignFiles(nameOrSerial: string): boolean {
    return hasForeignFiles(this.get(nameOrSerial));
  }

  /** Whether a file from `Volumes.writeFile` is on any disk, even if no pod can see it. */
  hasFile(name: string): boolean {
    const isIt = (path: string) => path.split("/").at(-1) === name;
    return this.all.flatMap(filesystemsOn).some(({ files }) => [...files].some(isIt));
  }

  /** Finds the first partition with a label. */
  find(label: string): { disk: Disk; partition: DiskPartition } | undefined {
    for (const disk of this.all) {
      const partition = gptPartitionsOf(disk).find((each) => each.label === label);
      if (partition) return { disk, partition };
    }
    return undefined;
  }

  /** Deletes the partition with a label, if there is one. */
  drop(label: string): void {
    const { disk, partition } = this.find(label) ?? {};
    if (disk) disk.partitions = disk.partitions.filter((other) => other !== partition);
  }

  /** Empties the partition with a label by hand, after which Talos formats it again. */
  wipePartition(label: string): void {
    const { partition } = this.find(label) ?? {};
    if (partition) Object.assign(partition, { keySlots: undefined, filesystem: undefined });
    this.#set(this.all);
  }

  /** Adds a partition in the first gap that is large enough. A disk without a GPT is erased. */
  addPartition(disk: Disk, bytes: number, label?: string): DiskPartition {
    if (disk.table !== "gpt") erase(disk);
    disk.table = "gpt";
    const { offset } = gapsOf(disk).find((gap) => gap.bytes >= bytes) as { offset: number };
    let number = 1;
    while (disk.partitions.some((other) => other.number === number)) number++;
    const partition = { number, offset, bytes, label, uuid: this.#newUuid() };
    disk.partitions = [...disk.partitions, partition].sort((a, b) => a.number - b.number);
    return partition;
  }

  newFilesystem(type: string): Filesystem {
    return { type, uuid: this.#newUuid(), files: new Set() };
  }

  /** Erases a disk, and writes Talos's boot partitions. */
  installTalos(disk: Disk): void {
    erase(disk);
    this.system = disk;
    for (const [label, bytes, type] of bootPartitions)
      this.addPartition(disk, bytes, label).filesystem = type && this.newFilesystem(type);
  }

  eraseTalos(): void {
    if (this.system) erase(this.system);
    this.system = undefined;
  }

  /** Detects the disks at a boot. If `losesDisk` is set, the first data disk does not come up. */
  detect(losesDisk: boolean): void {
    const lost = losesDisk && (this.missing ?? this.all.find(this.#isDataDisk));
    if (!losesDisk) this.restoreMissing();
    else if (lost && !this.missing) {
      this.missing = lost;
      this.remove(lost.serial);
    }
    if (this.#nextSwap && !this.missing) {
      this.swaps++;
      this.rename(...this.#nextSwap);
      this.keepNames();
    }
  }

  restoreMissing(): void {
    const { missing } = this;
    this.missing = undefined;
    if (missing) this.#set([...this.all, missing]);
  }

  readonly #isDataDisk = (disk: Disk) =>
    this.system ? disk !== this.system : disk.serial !== "system";

  #set(disks: readonly Disk[]): void {
    this.all = disks.toSorted((a, b) => (a.name < b.name ? -1 : 1));
    this.changes++;
    this.#onChange();
  }

  #newUuid(): string {
    return `uuid-of-${this.#hostname}-${++this.#uuids}`;
  }
}
