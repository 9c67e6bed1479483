/** Downloads published executables and verifies their checksums. */
import { execFile } from "node:child_process";
import { createHash } from "node:crypto";
import { createWriteStream, renameSync, rmSync } from "node:fs";
import { basename, join } from "node:path";
import { Readable } from "node:stream";
import { pipeline } from "node:stream/promises";
import { promisify } from "node:util";
import { httpFetch } from "../lib/clients/net/http.ts";
import { UserError } from "../lib/util/errors.ts";

/** An executable or a `.tar.gz`, with its SHA-256 in hex or the URL of a file that lists it. */
export type Download =
  | { readonly url: string; readonly sha256: string }
  | { readonly url: string; readonly checksumsUrl: string };

/** A download differs from what was published. Nothing falls back to another source after this. */
export class ChecksumError extends UserError {}

/** The publisher answered that it has no such file, as for a version that was never released. */
export class NotPublishedError extends UserError {}

/**
 * Fetches a URL, and throws unless the request succeeds. The optional variable `LAB_PUBLISHERS`
 * names a mirror, which serves `https://dl.k8s.io/x` as `/dl.k8s.io/x`.
 */
async function get(url: string, signal?: AbortSignal): Promise<Response> {
  const mirror = process.env.LAB_PUBLISHERS;
  const response = await httpFetch(mirror ? url.replace("https:/", mirror) : url, { signal }).catch(
    (error: Error) => {
      throw new UserError(`Cannot download ${url}: ${((error.cause ?? error) as Error).message}`);
    },
  );
  if (response.ok) return response;
  await response.body?.cancel();
  const message = `Cannot download ${url}: HTTP ${response.status}`;
  throw response.status === 404 ? new NotPublishedError(message) : new UserError(message);
}

let online: Promise<boolean> | undefined;

/** Whether downloads are possible. It probes dl.k8s.io once, for at most 5 seconds. */
export function isOnline(): Promise<boolean> {
  online ??= get("https://dl.k8s.io/release/stable.txt", AbortSignal.timeout(5_000)).then(
    () => true,
    () => false,
  );
  return online;
}

/**
 * Installs a download in a folder. Strips an archive's top-level directory, or the version and
 * platform from an executable's name.
 *
 * @throws {ChecksumError} If the content is not what was published. Nothing is kept.
 */
export async function downloadInto(folder: string, download: Download): Promise<void> {
  const name = basename(download.url);
  const file = join(folder, `${name}.partial`);
  try {
    await saveVerified(download, file);
    if (name.endsWith(".tar.gz"))
      await promisify(execFile)("tar", ["-xzf", file, "--strip-components=1", "-C", folder]);
    else renameSync(file, join(folder, name.replace(/-(linux|darwin|v\d).*/, "")));
  } finally {
    rmSync(file, { force: true });
  }
}

async function saveVerified(download: Download, file: string): Promise<void> {
  const expected = await expectedChecksum(download);
  const { body } = await get(download.url);
  const hash = createHash("sha256");
  const content = Readable.from(body ?? []).on("data", (chunk: Uint8Array) => hash.update(chunk));
  await pipeline(content, createWriteStream(file, { mode: 0o755 }));

  const actual = hash.digest("hex");
  if (actual === expected) return;
  throw new ChecksumError(
    `Checksum mismatch: ${download.url} has SHA-256 ${actual}, expected ${expected}. ` +
      "The file was deleted. Try again, if possible from another network.",
  );
}

async function expectedChecksum(download: Download): Promise<string> {
  if ("sha256" in download) return download.sha256;
  const name = basename(download.url);
  const list = await (await get(download.checksumsUrl)).text();
  for (const line of list.split("\n")) {
    // A checksum file for a single download may omit the name.
    const [checksum = "", file = name] = line.trim().split(/\s+\*?/);
    if (file === name && /^[0-9a-f]{64}$/.test(checksum)) return checksum;
  }
  throw new UserError(`${download.checksumsUrl} has no checksum for ${name}.`);
}
