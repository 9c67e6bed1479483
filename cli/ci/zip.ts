import { buffer } from "node:stream/consumers";
import { fromBufferPromise } from "yauzl";
import { UserError } from "../../lib/util/errors.ts";

const maxFileBytes = 32 * 2 ** 20;

/**
 * Returns one file of a ZIP archive, or undefined if the archive has no such file. The job with the
 * cluster's keys uses this to read an artifact without unpacking it onto its disk.
 *
 * @throws {UserError} If the archive is damaged, or the file is larger than 32 MiB.
 */
export async function readFromZip(zip: Buffer, name: string): Promise<Buffer | undefined> {
  try {
    // With `validateEntrySizes`, reading fails as soon as a file exceeds its declared size.
    const archive = await fromBufferPromise(zip, { validateEntrySizes: true });
    for await (const entry of archive.eachEntry()) {
      if (entry.fileName !== name) continue;
      if (entry.uncompressedSize > maxFileBytes) throw new Error("it is larger than 32 MiB");
      return await buffer(await archive.openReadStreamPromise(entry));
    }
    return undefined;
  } catch (error) {
    throw new UserError(`Cannot read ${name} from the artifact: ${(error as Error).message}`);
  }
}
