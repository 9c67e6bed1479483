/**
 * Reads the user's files. A pull request chooses their paths, links and content, and a preview
 * publishes what it reads. So these functions read only regular files of bounded size whose real
 * path is in the git repository, or in the project if there is none. The exception is
 * {@link readExternalFile}.
 *
 * `root` is the folder of `Pulumi.yaml`. Each `path` is absolute, or relative to `root`.
 */
// biome-ignore-all lint/style/noRestrictedImports: The rule sends other modules here.
import {
  closeSync,
  constants,
  fstatSync,
  lstatSync,
  openSync,
  readdirSync,
  readlinkSync,
  readSync,
  realpathSync,
  statSync,
} from "node:fs";
import { basename, dirname, isAbsolute, join, relative, resolve, sep } from "node:path";
import { assertFileSize, decodeText, explainFailure, UnreadableError } from "./files.ts";
import { findGitRoot, isInside } from "./git.ts";

/** Linux follows as many. */
const maxLinks = 40;

/**
 * Returns the absolute path, without symbolic links, that a path leads to. It need not exist.
 *
 * @throws {UnreadableError} If that is outside the repository.
 */
export function resolveInRepository(root: string, path: string): string {
  // The root stays as the caller spells it: on macOS, even /tmp is a link.
  return access(root, path, (real) => resolve(root, relative(realpathSync.native(root), real)));
}

/**
 * Whether a folder has an entry at an absolute path. Unlike `existsSync`, it counts a broken link,
 * so that reading an optional file reports the link instead of skipping the file.
 */
export function exists(path: string): boolean {
  try {
    return lstatSync(path, { throwIfNoEntry: false }) !== undefined;
  } catch (error) {
    return (error as NodeJS.ErrnoException).code === "EACCES";
  }
}

/** @throws {UnreadableError} If the path is missing or outside the repository. */
export const isFolder = (root: string, path: string): boolean =>
  accessExisting(root, path, (real) => statSync(real).isDirectory());

/**
 * Returns a folder's entries, sorted by name. It omits hidden ones, such as an editor's lock files.
 *
 * @throws {UnreadableError} If the path is not a folder in the repository.
 */
export function listFolder(root: string, path: string) {
  return accessExisting(root, path, (real) => readdirSync(real, { withFileTypes: true }))
    .filter(({ name }) => !name.startsWith("."))
    .sort((a, b) => (a.name < b.name ? -1 : 1));
}

/** Lists the files below a folder, by relative path. It omits hidden files and folders. */
export function listTree(root: string, folder: string, depth = 1): string[] {
  return listFolder(root, folder).flatMap((entry) => {
    const path = join(folder, entry.name);
    // A layer of patches may be a link to another. Deeper links are not followed, so a cycle ends.
    const descends =
      entry.isSymbolicLink() && depth <= 2 ? isFolder(root, path) : entry.isDirectory();
    // A folder with the name of a YAML file is listed as a file, so that reading it fails.
    if (!descends || /\.ya?ml$/.test(entry.name)) return entry.name;
    return listTree(root, path, depth + 1).map((name) => join(entry.name, name));
  });
}

/** Returns a file's size in bytes. It throws if the file is missing or too large. */
export const sizeOf = (root: string, path: string): number =>
  accessExisting(root, path, (real, name) => {
    const { size } = statSync(real);
    assertFileSize(name, size);
    return size;
  });

/** @throws {UnreadableError} If the path is not a regular file in the repository, or too large. */
export const readBytes = (root: string, path: string): Buffer =>
  accessExisting(root, path, readRegularFile);

/** Like {@link readBytes}, for text. It refuses any encoding but UTF-8. */
export const readText = (root: string, path: string): string =>
  accessExisting(root, path, (real, name) => decodeText(name, readRegularFile(real, name)));

/** Like {@link readText}, but returns undefined if there is no such entry. */
export const readOptionalText = (root: string, path: string): string | undefined =>
  exists(resolve(root, path)) ? readText(root, path) : undefined;

/**
 * Reads a regular file of bounded size from anywhere, such as a secrets file or a chart archive.
 * If the repository's files can influence the path, the caller must never quote the content.
 *
 * @throws {UnreadableError}
 */
export const readExternalFile = (path: string): Buffer =>
  explainFailure(path, () => readRegularFile(path, path));

/** Like {@link readExternalFile}, for text. It refuses any encoding but UTF-8. */
export const readExternalText = (path: string): string => decodeText(path, readExternalFile(path));

/** Gets a path without links, and the name by which messages call it. */
type Action<T> = (real: string, name: string) => T;

function accessExisting<T>(root: string, path: string, action: Action<T>): T {
  return access(root, path, (real, name) => {
    if (exists(real)) return action(real, name);
    const reason = exists(resolve(root, path)) ? "is a broken link" : "does not exist";
    throw new UnreadableError(name, reason);
  });
}

function access<T>(root: string, path: string, action: Action<T>): T {
  const name = relative(root, resolve(root, path)) || ".";
  return explainFailure(name, () => {
    const repository = findGitRoot(realpathSync.native(root));
    const real = realPathOf(resolve(root, path), name, { links: 0 });
    if (!isInside(repository, real))
      throw new UnreadableError(name, "leads outside the git repository");
    // A CI job's checkout can keep its token in .git/config. macOS ignores the case of names.
    if (relative(repository, real).toLowerCase().split(sep).includes(".git"))
      throw new UnreadableError(name, "leads into git's own folder");
    return action(real, name);
  });
}

/** Like realpath(3), but a missing path resolves to where the kernel would find it once created. */
function realPathOf(path: string, name: string, followed: { links: number }): string {
  try {
    return realpathSync.native(path);
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code !== "ENOENT") throw error;
  }
  const folder = realPathOf(dirname(path), name, followed);
  const entry = join(folder, basename(path));
  if (!lstatSync(entry, { throwIfNoEntry: false })?.isSymbolicLink()) return entry;
  if (++followed.links > maxLinks) throw new UnreadableError(name, "is a cycle of links");
  const target = readlinkSync(entry);
  // join() would cancel `link/..`, whereas the kernel follows the link first.
  return realPathOf(isAbsolute(target) ? target : `${folder}/${target}`, name, followed);
}

function readRegularFile(path: string, name: string): Buffer {
  // Without O_NONBLOCK, opening a named pipe waits for a writer.
  const descriptor = openSync(path, constants.O_RDONLY | constants.O_NONBLOCK);
  try {
    const stats = fstatSync(descriptor);
    if (stats.isDirectory()) throw new UnreadableError(name, "is a folder, not a file");
    if (!stats.isFile()) throw new UnreadableError(name, "is not a regular file");
    assertFileSize(name, stats.size);

    // Stop at the reported size. Files in /proc report 0, and some of them never end.
    const content = Buffer.alloc(stats.size);
    let length = 0;
    while (length < content.length) {
      const count = readSync(descriptor, content, length, content.length - length, length);
      if (count === 0) break;
      length += count;
    }
    return content.subarray(0, length);
  } finally {
    closeSync(descriptor);
  }
}
