/** Downloads published executables and verifies their checksums. */
import { createHash } from "node:crypto";
import { createWriteStream, renameSync, rmSync } from "node:fs";
import { basename, join } from "node:path";
import { Readable } from "node:stream";
import { text } from "node:stream/consumers";
import { pipeline } from "node:stream/promises";
import { UserError } from "../../util/errors.ts";
import { argv } from "../arguments.ts";
import { runProgram } from "../process.ts";
import { httpFetch } from "./http.ts";
import { isTemporaryStatus, TransferError, withRetries } from "./retry.ts";

/** An executable or a `.tar.gz`, with the URL of a file that lists its SHA-256 in hex. */
export interface Download {
  readonly url: string;
  readonly checksumsUrl: string;
}

/** A download differs from what was published. Nothing falls back to another source after this. */
export class ChecksumError extends UserError {}

/** The publisher answered that it has no such file, as for a version that was never released. */
export class NotPublishedError extends UserError {}

/**
 * Installs a download in a folder. Strips an archive's top-level directory, or the version and
 * platform from an executable's name.
 *
 * @param retryDelaysMs - How long to wait before each further attempt, after a failed transfer.
 * @throws {ChecksumError} If the content is not what was published. Nothing is kept.
 * @throws {NotPublishedError} If the publisher has no such file.
 */
export async function downloadInto(
  folder: string,
  download: Download,
  retryDelaysMs?: readonly number[],
): Promise<void> {
  const name = basename(download.url);
  const file = join(folder, `${name}.partial`);
  try {
    await withRetries(() => saveVerified(download, file), retryDelaysMs);
    if (name.endsWith(".tar.gz")) await unpack(file, folder);
    else renameSync(file, join(folder, name.replace(/-(linux|darwin|v\d).*/, "")));
  } finally {
    rmSync(file, { force: true });
  }
}

/**
 * Unpacks an archive as the current user. For root, tar would otherwise keep the archive's user IDs,
 * which a rootless container does not have.
 */
async function unpack(archive: string, folder: string): Promise<void> {
  await runProgram("tar", argv`-xzf ${archive} --no-same-owner --strip-components=1 -C ${folder}`);
}

async function saveVerified({ url, checksumsUrl }: Download, file: string): Promise<void> {
  const expected = await readChecksum(checksumsUrl, basename(url));
  const hash = createHash("sha256");
  const content = Readable.from(chunksOf(url)).on("data", (chunk) => hash.update(chunk));
  await pipeline(content, createWriteStream(file, { mode: 0o755 }));

  const actual = hash.digest("hex");
  if (actual === expected) return;
  throw new ChecksumError(
    `Checksum mismatch: ${url} has SHA-256 ${actual}, expected ${expected}. ` +
      "The file was deleted. Try again, if possible from another network.",
  );
}

async function readChecksum(checksumsUrl: string, name: string): Promise<string> {
  const list = await text(chunksOf(checksumsUrl));
  for (const line of list.split("\n")) {
    // A checksum file for a single download may omit the name.
    const [checksum = "", file = name] = line.trim().split(/\s+\*?/);
    if (file === name && /^[0-9a-f]{64}$/.test(checksum)) return checksum;
  }
  throw new UserError(`${checksumsUrl} has no checksum for ${name}.`);
}

/** Yields the content of a URL. Every failure, also one halfway through, is a `UserError`. */
async function* chunksOf(url: string): AsyncGenerator<Uint8Array> {
  try {
    const response = await httpFetch(url);
    if (response.ok) return yield* response.body ?? [];
    await response.body?.cancel();
    throw statusError(url, response.status);
  } catch (error) {
    if (error instanceof UserError) throw error;
    const { message } = ((error as Error).cause ?? error) as Error;
    throw new TransferError(`Cannot download ${url}: ${message}`);
  }
}

function statusError(url: string, status: number): UserError {
  const message = `Cannot download ${url}: HTTP ${status}`;
  if (status === 404) return new NotPublishedError(message);
  return isTemporaryStatus(status) ? new TransferError(message) : new UserError(message);
}
