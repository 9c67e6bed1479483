/**
 * Reads etcd's database file, which may have several gigabytes, one page at a time.
 *
 * @see https://github.com/etcd-io/bbolt/tree/main/internal/common (meta.go, page.go, bucket.go)
 */
import { closeSync, fstatSync, openSync, readSync } from "node:fs";

/** The file is not an intact bbolt database. */
export class DatabaseError extends Error {}

type Entry = readonly [key: Buffer, value: Buffer];

const magic = 0xed0cdaed;
/** The size of a page header, of an element header and of a bucket header, in bytes. */
const headerSize = 16;
const pageTypes = { branch: 1, leaf: 2 };

/** An open database. Its methods throw a `DatabaseError` or a `RangeError` if it is damaged. */
export class EtcdDatabase {
  readonly #file: number;
  readonly #size: number;
  #pageSize = 0;

  constructor(path: string) {
    this.#file = openSync(path, "r");
    this.#size = fstatSync(this.#file).size;
  }

  close(): void {
    closeSync(this.#file);
  }

  /** The entries of a top-level bucket, sorted by key. */
  bucket(name: string): Iterable<Entry> {
    for (const [key, value] of this.#entries(this.#rootPage())) {
      if (key.toString() !== name) continue;
      const root = value.readBigUInt64LE();
      // A small bucket is stored inline.
      return this.#entries(root ? this.#page(root) : value.subarray(headerSize));
    }
    throw new DatabaseError(`it has no bucket "${name}"`);
  }

  /** Every revision of every key, oldest first. A deletion has no value. */
  *revisions(): Iterable<readonly [key: string, value: Buffer | undefined]> {
    for (const [, keyValue] of this.bucket("key")) {
      yield [String(protobufField(keyValue, 1)), protobufField(keyValue, 5)];
    }
  }

  /**
   * Returns the root page named by the current meta page. A database has two meta pages, and the
   * one with the higher transaction ID is current.
   */
  #rootPage(): Buffer {
    const first = this.#read(headerSize, 64);
    if (first.readUInt32LE() !== magic) throw new DatabaseError("it is not an etcd database");
    this.#pageSize = first.readUInt32LE(8);
    const second = this.#read(this.#pageSize + headerSize, 64);
    const meta = second.readBigUInt64LE(48) > first.readBigUInt64LE(48) ? second : first;

    const pageCount = Number(meta.readBigUInt64LE(40));
    if (pageCount * this.#pageSize > this.#size) throw new DatabaseError("it is truncated");
    return this.#page(meta.readBigUInt64LE(16));
  }

  #page(id: bigint): Buffer {
    const position = Number(id) * this.#pageSize;
    const header = this.#read(position, headerSize);
    if (header.readBigUInt64LE() !== id) throw new DatabaseError(`page ${id} is damaged`);
    const overflowPages = header.readUInt32LE(12);
    return this.#read(position, (1 + overflowPages) * this.#pageSize);
  }

  *#entries(page: Buffer): Iterable<Entry> {
    const [type, count] = [page.readUInt16LE(8), page.readUInt16LE(10)];
    if (type !== pageTypes.branch && type !== pageTypes.leaf)
      throw new DatabaseError("a page has an unexpected type");

    for (let index = 1; index <= count; index++) {
      const element = page.subarray(index * headerSize);
      if (type === pageTypes.branch) {
        yield* this.#entries(this.#page(element.readBigUInt64LE(8)));
        continue;
      }
      const keyStart = element.readUInt32LE(4);
      const valueStart = keyStart + element.readUInt32LE(8);
      const valueEnd = valueStart + element.readUInt32LE(12);
      yield [element.subarray(keyStart, valueStart), element.subarray(valueStart, valueEnd)];
    }
  }

  #read(position: number, length: number): Buffer {
    if (position + length > this.#size) throw new DatabaseError("it is truncated");
    const buffer = Buffer.alloc(length);
    readSync(this.#file, buffer, 0, length, position);
    return buffer;
  }
}

/**
 * Reads a string, bytes or message field by its path of field numbers. The messages of etcd and
 * Kubernetes have only such fields and varints.
 *
 * @see https://protobuf.dev/programming-guides/encoding/
 */
export function protobufField(message: Buffer, ...[wanted, ...rest]: number[]): Buffer | undefined {
  if (wanted === undefined) return message;
  let offset = 0;
  const readVarint = (): number => {
    const byte = message.readUInt8(offset++);
    return byte < 128 ? byte : byte - 128 + 128 * readVarint();
  };

  while (offset < message.length) {
    const [tag, length] = [readVarint(), readVarint()];
    if (tag % 8 === 0) continue;
    if (tag >> 3 === wanted)
      return protobufField(message.subarray(offset, offset + length), ...rest);
    offset += length;
  }
  return undefined;
}
