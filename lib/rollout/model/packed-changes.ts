/**
 * Compresses the changes of a stored baseline. Each node's change has a digest of every value that
 * it sets, and most nodes get the same values. A large edit of many nodes would otherwise outgrow
 * the ConfigMap.
 */
import { brotliCompressSync, brotliDecompressSync, constants } from "node:zlib";
import { isMapping } from "../../util/values.ts";

/** Below this length, the changes stay readable with kubectl. */
const maxPlainLength = 64 * 1024;

/** Unlike gzip, Brotli finds a repetition that lies megabytes back. */
const params = { [constants.BROTLI_PARAM_QUALITY]: 5, [constants.BROTLI_PARAM_LGWIN]: 24 };

/** Replaces the fields that hold those digests with `packedChanges`, if they are large. */
export function packChanges(stored: Readonly<Record<string, unknown>>): object {
  const { changes, rolledBack, open, testedValues, ...rest } = stored;
  const text = JSON.stringify({ changes, rolledBack, open, testedValues });
  if (text.length <= maxPlainLength) return stored;
  return { ...rest, packedChanges: brotliCompressSync(text, { params }).toString("base64") };
}

/** Reverses {@link packChanges}. Damaged data has no `changes` afterwards, so the schema rejects it. */
export function unpackChanges(stored: unknown): unknown {
  if (!isMapping(stored) || typeof stored.packedChanges !== "string") return stored;
  try {
    const packed = Buffer.from(stored.packedChanges, "base64");
    const text = brotliDecompressSync(packed, { maxOutputLength: 2 ** 28 }).toString();
    return { ...stored, ...JSON.parse(text) };
  } catch {
    return stored;
  }
}
