/**
 * Repeats Talos's arithmetic for the space on a disk, to the byte.
 *
 * @see partitioning/gpt in go-blockdevice, and disk.go, partition.go and grow.go in Talos's
 *   controllers/block/internal/volumes
 */
import type { Disk, DiskContent } from "../clients/talos/api.ts";
import { growthLimitOf } from "./volume-growth.ts";
import { sizeLimitOf, type WantedVolume } from "./volume-layout.ts";

/** A range of bytes. `end` is the first byte after it. */
interface Extent {
  readonly start: number;
  readonly end: number;
}

interface Partition extends Extent {
  /** Absent for a partition that does not exist yet. */
  readonly content?: DiskContent;
}

/** Free space, and the position of the next partition in the table. */
interface Gap extends Extent {
  readonly next: number;
}

const mebibyte = 2 ** 20;
/** A GPT has 128 entries of 128 bytes at each end of its disk. */
const entryBytes = 128 * 128;

const sizeOf = ({ start, end }: Extent) => end - start;

/** A disk during a boot, which each volume in turn may write to. */
export class DiskModel {
  /** What Talos recognizes on the disk, such as `gpt` or `xfs`. Empty if it looks blank. */
  format: string;
  /** In the order of their numbers. An unused number has no entry. */
  readonly #table: (Partition | undefined)[] = [];
  readonly #bytes: number;
  readonly #sector: number;
  readonly #alignment: number;

  constructor(disk: Disk, contents: readonly DiskContent[]) {
    this.format = contents.find(({ device }) => device === disk.dev_path)?.format ?? "";
    this.#bytes = disk.size ?? 0;
    this.#sector = disk.sector_size || 512;
    this.#alignment = Math.max(disk.io_size ?? 0, mebibyte);
    if (this.format !== "gpt") return;
    for (const content of contents.filter(({ parent }) => parent === disk.dev_path)) {
      const { device, offset = this.#table.at(-1)?.end ?? 0, bytes = 0 } = content;
      const number = Number(/\d+$/.exec(device));
      this.#table[number - 1] = { start: offset, end: offset + bytes, content };
    }
  }

  /** Whether Talos picks this disk for a partition. It may still fail to create it on a blank one. */
  accepts({ minBytes }: WantedVolume): boolean {
    if (!this.format) return this.#bytes >= minBytes + 67 * this.#sector;
    return this.format === "gpt" && this.#available() >= minBytes;
  }

  /**
   * Lists the partitions that a new partition would overlap. Talos looks for space between
   * neighbors in the table, so it overlooks a partition whose number is out of order.
   */
  overlappedBy(volume: WantedVolume): DiskContent[] {
    const added = this.#allocate(volume);
    return this.#table.flatMap((each) =>
      added && each?.content && each.start < added.end && added.start < each.end
        ? each.content
        : [],
    );
  }

  /** Adds a partition. Returns false if Talos would fail to. */
  add(volume: WantedVolume): boolean {
    const added = this.#allocate(volume);
    if (!added) return false;
    const { start, end, next } = added;
    const unused = this.#table.slice(0, next).findLastIndex((each) => each !== undefined) + 1;
    this.#table.splice(unused, unused < next ? 1 : 0, { start, end });
    this.format = "gpt";
    return true;
  }

  /** Returns how many bytes a boot adds to a volume's partition, from the space right behind it. */
  growthOf(volume: WantedVolume): number {
    const index = this.#indexOf(volume);
    const partition = this.#table[index];
    const gap = this.#gaps().find(({ next }) => next === index + 1);
    if (!partition || !gap || sizeOf(gap) <= mebibyte) return 0;
    const wanted = growthLimitOf(volume) - sizeOf(partition);
    return this.#inSectors(Math.max(0, Math.min(sizeOf(gap), wanted)));
  }

  /** Grows a volume's partition, if this disk has that partition. */
  grow(volume: WantedVolume): void {
    const index = this.#indexOf(volume);
    const partition = this.#table[index];
    if (partition)
      this.#table[index] = { ...partition, end: partition.end + this.growthOf(volume) };
  }

  #indexOf({ id }: WantedVolume): number {
    return this.#table.findIndex((each) => each?.content?.label === id);
  }

  /** Returns where a partition goes: to the start of the smallest gap that it fits into. */
  #allocate(volume: WantedVolume): Gap | undefined {
    const available = this.#available();
    const { bytes, percent, isNegative } = sizeLimitOf(volume);
    const amount = percent ? Math.floor((available * percent) / 100) : bytes;
    const size = Math.min(available, (isNegative ? available - amount : amount) || available);
    if (available < volume.minBytes || size < this.#sector) return undefined;
    const [gap] = this.#gaps()
      .filter((each) => sizeOf(each) >= size)
      .sort((a, b) => sizeOf(a) - sizeOf(b));
    return gap && { ...gap, end: gap.start + this.#inSectors(size) };
  }

  #available(): number {
    return Math.max(0, ...this.#gaps().map(sizeOf));
  }

  #gaps(): Gap[] {
    const [sector, alignment] = [this.#sector, this.#alignment];
    const lastUsable = this.#inSectors(this.#bytes) - entryBytes - 2 * sector;
    const limit = Math.floor(lastUsable / alignment) * alignment;
    const gaps: Gap[] = [];
    let from = entryBytes + 2 * sector;
    for (const [next, partition] of [...this.#table, { start: limit, end: limit }].entries()) {
      if (!partition) continue;
      gaps.push({ start: Math.ceil(from / alignment) * alignment, end: partition.start, next });
      from = partition.end;
    }
    return gaps.filter((gap) => sizeOf(gap) > sector);
  }

  #inSectors(bytes: number): number {
    return bytes - (bytes % this.#sector);
  }
}
