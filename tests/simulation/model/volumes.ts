/**
 * Talos 1.14.1's volume manager. It leaves a ready volume alone until the next boot, and retries a
 * failed one from the phase that failed. It runs only when a config, a disk or the boot changes.
 *
 * @see internal/app/machined/pkg/controllers/block in Talos
 */
import type { Partition } from "../../../lib/clients/talos/api.ts";
import type { VolumeStatus } from "../../../lib/clients/talos/diagnostics.ts";
import type { Cluster } from "./cluster.ts";
import {
  blockDeviceOf,
  type Device,
  type Disk,
  type DiskPartition,
  type Disks,
  erase,
  formatOf,
  gapsOf,
  gptPartitionsOf,
  pathOf,
} from "./disks.ts";
import * as luks from "./luks.ts";
import type { Json, MachineConfig } from "./machine-config.ts";
import { bytesOf, matches, VolumeError, type VolumeSpec, volumeSpecsOf } from "./volume-specs.ts";

/** A partition, or a whole disk. */
interface Place {
  readonly disk: Disk;
  readonly partition?: DiskPartition;
}

/** A volume since the last boot, or since it was declared. */
interface Volume {
  /** Its type in the first config that had it. */
  readonly type: VolumeSpec["type"];
  /** The last phase that it has reached. An `error` belongs to the step that follows. */
  phase: "waiting" | "provisioned" | "prepared" | "ready";
  error?: string;
  place?: Place;
  keys?: ReturnType<typeof luks.open>;
  mountPath?: string;
}

const deviceAt = ({ disk, partition }: Place): Device => partition ?? disk;
const largestGapOf = (disk: Disk) => Math.max(0, ...gapsOf(disk).map(({ bytes }) => bytes));

/** The volumes of one machine, by Talos's IDs, such as `EPHEMERAL`, `u-data` or `/dev/sdb-1`. */
export class Volumes {
  /** Whether a volume is not ready that the boot waits for. */
  holdsBoot = false;
  /** Whether any volume is not ready. */
  hasFailure = false;
  /** Why STATE did not open at the last boot. The machine then has no config and no API. */
  stateError: string | undefined;
  /** A device of `machine.disks` that does not exist. */
  absentDevice: string | undefined;
  /** What Talos reported before the last change of the config. */
  earlierStatuses: Record<string, VolumeStatus> = {};
  /** Called before Talos partitions, encrypts or formats something on a disk. */
  onWrite: (volume: string, disk: Disk, partition?: DiskPartition) => void = () => {};
  /** Called when Talos mounts a volume over files that pods could see until then. */
  onCover: (volume: string, path: string) => void = () => {};
  /** The files on EPHEMERAL that a volume has hidden already. */
  readonly #covered = new Set<string>();
  readonly #cluster: Cluster;
  readonly #disks: Disks;
  readonly #volumes = new Map<string, Volume>();
  /** Undefined while the machine is off, or has not booted with a config. */
  #config: MachineConfig | undefined;
  /** STATE's encryption in the last active config, which Talos keeps in META. */
  #stateEncryption: Json;

  constructor(cluster: Cluster, disks: Disks) {
    this.#cluster = cluster;
    this.#disks = disks;
  }

  get statuses(): Record<string, VolumeStatus> {
    const statusOf = ({ type, phase, error, place, keys }: Volume): VolumeStatus => ({
      phase: error ? "failed" : phase,
      error,
      type,
      device: place && pathOf(place.disk, place.partition),
      filesystem: place && phase === "ready" ? deviceAt(place).filesystem?.type : undefined,
      ...keys,
    });
    return Object.fromEntries([...this.#volumes].map(([id, volume]) => [id, statusOf(volume)]));
  }

  /**
   * The volumes that have a device. So that not every test has to declare `u-media`, its partition
   * counts as mounted without a config too.
   */
  get partitions(): Partition[] {
    const place = this.#disks.find("u-media");
    const media = { phase: "ready", place, mountPath: "/var/mnt/media" };
    const undeclared = this.#volumes.has("u-media") ? [] : [["u-media", media] as const];
    return [...this.#volumes, ...undeclared].flatMap(([label, { phase, place, mountPath }]) => {
      const mount = phase === "ready" && mountPath ? { mountPath } : {};
      return place ? [{ label, device: pathOf(place.disk, place.partition), ...mount }] : [];
    });
  }

  isReady(id: string): boolean {
    return this.#volumes.get(id)?.phase === "ready";
  }

  /** The disk that a volume was found on. */
  diskOf(id: string): Disk | undefined {
    return this.#volumes.get(id)?.place?.disk;
  }

  /** Describes where a volume's data is. The text changes if the volume shows other data. */
  identityOf(id: string): string {
    const { phase, error, place } = this.#volumes.get(id) ?? {};
    if (phase !== "ready") return error ?? phase ?? "absent";
    if (!place) return "a directory";
    return `${deviceAt(place).filesystem?.uuid ?? place.partition?.uuid} on ${place.disk.serial}`;
  }

  /** Writes a file into a volume's directory, as a pod would. */
  writeFile(id: string, name: string): void {
    const { files, prefix } = this.#directoryOf(id);
    files?.add(prefix + name);
  }

  /** The files that a pod sees in a volume's directory. */
  filesIn(id: string): string[] {
    const { files = [], prefix } = this.#directoryOf(id);
    const paths = [...files].filter((path) => path.startsWith(prefix));
    return paths.map((path) => path.slice(prefix.length));
  }

  /** The paths of the files from `writeFile` that are on EPHEMERAL, and that no volume hides. */
  get looseFiles(): string[] {
    const ephemeral = this.#volumes.get("EPHEMERAL")?.place;
    return [...((ephemeral && deviceAt(ephemeral).filesystem?.files) ?? [])]
      .map((file) => /^u-([^/]+)\/(.*)/.exec(file) ?? [])
      .filter(([, name]) => name && !(this.isReady(`u-${name}`) && this.diskOf(`u-${name}`)))
      .map(([, name, file]) => `/var/mnt/${name}/${file}`);
  }

  /** The directory of a volume that is not mounted is on EPHEMERAL. */
  #directoryOf(id: string) {
    const isMounted = this.isReady(id) && this.diskOf(id);
    const place = this.#volumes.get(isMounted ? id : "EPHEMERAL")?.place;
    return { files: place && deviceAt(place).filesystem?.files, prefix: isMounted ? "" : `${id}/` };
  }

  /** Erases a volume's partition or disk, as a reset or `talosctl wipe disk` does. */
  wipe(id: string): void {
    const { disk, partition } = this.#volumes.get(id)?.place ?? {};
    if (disk && !partition) erase(disk);
    else if (disk) disk.partitions = disk.partitions.filter((other) => other !== partition);
    else this.#disks.drop(id);
  }

  /** Why Talos rejects a config, if that would turn ETCD into a partition or a directory. */
  rejectionOf(config: MachineConfig): string | undefined {
    const current = this.#volumes.get("ETCD");
    const { type } = volumeSpecsOf(config).find(({ id }) => id === "ETCD") as VolumeSpec;
    if (current?.phase !== "ready" || current.type === type) return undefined;
    const backing = 'the backing of the "ETCD" system volume cannot be changed after creation';
    const migration = "migrating an existing system volume to or from a dedicated partition";
    return `${backing} (current: ${current.type}, requested: ${type}); ${migration} is not supported`;
  }

  stop(): void {
    this.#config = undefined;
  }

  /** Opens STATE with the settings in META, and then finds the volumes of the config in there. */
  boot(config: MachineConfig | undefined): void {
    this.stop();
    this.#volumes.clear();
    Object.assign(this, { holdsBoot: false, hasFailure: false, stateError: undefined });
    this.absentDevice = undefined;
    if (!config) return;
    const state = this.#disks.find("STATE");
    if (state && formatOf(state.partition)) {
      const spec = volumeSpecsOf(config).find(({ id }) => id === "STATE") as VolumeSpec;
      this.stateError = this.#advance({ ...spec, encryption: this.#stateEncryption }, true).error;
      if (this.stateError) return;
    }
    this.#config = config;
    this.retry();
    this.earlierStatuses = this.statuses;
  }

  /** Acts on a new active config. */
  follow(config: MachineConfig | undefined): void {
    if (!this.#config || !config) return;
    this.earlierStatuses = this.statuses;
    this.#config = config;
    this.retry();
  }

  /** Takes each volume as far as it gets. One that is not ready makes later new ones wait. */
  retry(): void {
    if (!this.#config) return;
    const specs = volumeSpecsOf(this.#config);
    this.#stateEncryption = specs.find(({ id }) => id === "STATE")?.encryption;
    for (const id of this.#volumes.keys())
      if (!specs.some((spec) => spec.id === id)) this.#volumes.delete(id);
    Object.assign(this, { holdsBoot: false, hasFailure: false, absentDevice: undefined });
    for (const spec of specs) {
      if (spec.legacy && this.#select(spec).length === 0) this.absentDevice ??= spec.legacy.device;
      const isSkipped = spec.legacy && this.absentDevice;
      if (!isSkipped && this.#advance(spec, !this.hasFailure).phase === "ready") continue;
      this.hasFailure = true;
      this.holdsBoot ||= spec.wave !== 0;
    }
  }

  #advance(spec: VolumeSpec, mayCreate: boolean): Volume {
    const volume = this.#volumes.get(spec.id) ?? { type: spec.type, phase: "waiting" };
    this.#volumes.set(spec.id, volume);
    volume.error = undefined;
    try {
      if (volume.phase === "waiting") this.#provision(volume, spec, mayCreate);
      if (volume.phase === "provisioned") this.#open(volume, spec);
      if (volume.phase === "prepared") this.#format(volume, spec);
    } catch (error) {
      if (!(error instanceof VolumeError)) throw error;
      volume.error = error.message;
    }
    return volume;
  }

  #provision(volume: Volume, spec: VolumeSpec, mayCreate: boolean): void {
    volume.mountPath = spec.mountPath;
    if (spec.type === "directory") volume.phase = "ready";
    else volume.place = this.#locate(spec) ?? (mayCreate ? this.#create(spec) : undefined);
    if (volume.place) volume.phase = "provisioned";
  }

  /** Talos does not define `system_disk` when it looks for a whole disk. */
  #select({ selector, type }: VolumeSpec): Disk[] {
    const { all, system } = this.#disks;
    return all.filter((disk) =>
      matches(selector, blockDeviceOf(disk), type === "disk" ? undefined : disk === system),
    );
  }

  #locate(spec: VolumeSpec): Place | undefined {
    const { legacy, type, id } = spec;
    if (type === "partition" && !legacy) {
      const place = this.#disks.find(id);
      if (place && spec.grows) grow(place.disk, place.partition, spec);
      return place;
    }
    const disks = this.#select(spec);
    const [disk] = disks;
    if (disks.length > 1) {
      const paths = disks.map((each) => pathOf(each)).join(" ");
      const error = `multiple disks matched locator for disk volume; matched disks: [${paths}]`;
      throw new VolumeError(error);
    }
    if (!disk || !legacy) return disk && { disk };
    const partition = gptPartitionsOf(disk).find(({ number }) => number === legacy.number);
    return partition && { disk, partition };
  }

  #create(spec: VolumeSpec): Place {
    const { id, minBytes, maxSize, legacy } = spec;
    const candidates = this.#select(spec);
    if (candidates.length === 0) throw new VolumeError("no disks matched selector for volume");
    const usable = candidates.filter((disk) => ["", "gpt"].includes(formatOf(disk)));
    const disk = usable.find((each) => largestGapOf(each) >= minBytes);
    if (!disk) {
      const reasons = [
        `${usable.length} have not enough space`,
        `${candidates.length - usable.length} have wrong format`,
        "0 have other issues",
      ].join(", ");
      const error = `no disks matched for volume (${candidates.length} matched selector): ${reasons}`;
      throw new VolumeError(error);
    }
    const available = largestGapOf(disk);
    const bytes = Math.min(available, maxSize ? bytesOf(maxSize, available) : Infinity);
    this.onWrite(id, disk);
    return { disk, partition: this.#disks.addPartition(disk, bytes, legacy ? undefined : id) };
  }

  #open(volume: Volume, { id, encryption }: VolumeSpec): void {
    const place = volume.place as Place;
    const device = deviceAt(place);
    if (encryption) {
      luks.assertUsable(encryption);
      const format = formatOf(device);
      if (format && format !== "luks")
        throw new VolumeError(`block dev type mismatch: ${format} != luks`);
      const { kmsAddresses } = this.#cluster;
      const sources = { kmsAddresses, salt: this.#disks.find("STATE")?.partition.uuid };
      if (!device.keySlots) {
        const slots = luks.encrypt(encryption, sources);
        this.#overwrite(id, place);
        device.keySlots = slots;
      }
      volume.keys = luks.open(device.keySlots, encryption, sources);
    }
    volume.phase = "prepared";
  }

  #format(volume: Volume, { id, filesystem }: VolumeSpec): void {
    const place = volume.place as Place;
    const device = deviceAt(place);
    const found = volume.keys ? (device.filesystem?.type ?? "") : formatOf(device);
    if (filesystem && found !== filesystem) {
      if (found && found !== "swap")
        throw new VolumeError(`filesystem type mismatch: ${found} != ${filesystem}`);
      // On real Talos 1.14.1, mkfs.xfs refused a whole disk with an MBR.
      if (!place.partition && place.disk.table && filesystem === "xfs")
        throw new VolumeError(
          "error formatting XFS: it appears to contain a partition table (dos)",
        );
      this.#overwrite(id, place);
      device.filesystem = this.#disks.newFilesystem(filesystem);
    }
    const { mountPath } = volume;
    const hidden = this.looseFiles.filter(
      (file) => id !== "EPHEMERAL" && file.startsWith(`${mountPath}/`) && !this.#covered.has(file),
    );
    for (const file of hidden) this.#covered.add(file);
    if (mountPath && hidden.length > 0) this.onCover(id, mountPath);
    volume.phase = "ready";
  }

  #overwrite(id: string, { disk, partition }: Place): void {
    this.onWrite(id, disk, partition);
    if (!partition && disk.table) erase(disk);
    (partition ?? disk).filesystem = undefined;
  }
}

/** Extends a partition into the free space behind it. */
function grow(disk: Disk, partition: DiskPartition, { maxSize }: VolumeSpec): void {
  const { offset, bytes } = partition;
  const available = bytes + (gapsOf(disk).find((gap) => gap.offset === offset + bytes)?.bytes ?? 0);
  const limit = maxSize ? bytesOf(maxSize, available) : Infinity;
  partition.bytes = Math.max(bytes, Math.min(available, limit));
}
