import { inflateRawSync } from "node:zlib";
import { UserError } from "../../lib/util/errors.ts";

const maxFileBytes = 32 * 2 ** 20;

/**
 * Returns one file of a ZIP archive, or undefined if the archive has no such file. The job with the
 * cluster's keys uses this to read an artifact without unpacking it onto its disk.
 *
 * @throws {UserError} If the archive is damaged, or the file is larger than 32 MiB.
 * @see https://pkware.cachefly.net/webdocs/casestudies/APPNOTE.TXT, sections 4.3.7 to 4.3.16
 */
export function readFromZip(zip: Buffer, name: string): Buffer | undefined {
  try {
    const endRecord = zip.lastIndexOf("PK\x05\x06");
    if (endRecord < 0) throw new Error("it is not a ZIP archive");
    // Only the central directory has the sizes of files that were written as a stream.
    let entry = zip.readUInt32LE(endRecord + 16);
    while (entry < endRecord) {
      const nameEnd = entry + 46 + zip.readUInt16LE(entry + 28);
      if (zip.toString("utf8", entry + 46, nameEnd) === name) return readEntry(zip, entry);
      // An extra field and a comment follow the name.
      entry = nameEnd + zip.readUInt16LE(entry + 30) + zip.readUInt16LE(entry + 32);
    }
    if (entry !== endRecord) throw new Error("its directory is damaged");
    return undefined;
  } catch (error) {
    throw new UserError(`Cannot read ${name} from the artifact: ${(error as Error).message}`);
  }
}

/** @param entry - The offset of the file's entry in the central directory. */
function readEntry(zip: Buffer, entry: number): Buffer {
  const isCompressed = zip.readUInt16LE(entry + 10) !== 0;
  const [size, header] = [zip.readUInt32LE(entry + 20), zip.readUInt32LE(entry + 42)];
  // The data follows the local header, with its own name and extra field.
  const start = header + 30 + zip.readUInt16LE(header + 26) + zip.readUInt16LE(header + 28);
  const data = zip.subarray(start, start + size);
  return isCompressed ? inflateRawSync(data, { maxOutputLength: maxFileBytes }) : data;
}
