/**
 * File system helpers. What a stack or a Flux repository names is read by `reader.ts` instead.
 *
 * Write below a project only with these functions, or after `assertNoCommittedLink`. None of them
 * writes through a symbolic link that came with the repository.
 */
// biome-ignore-all lint/style/noRestrictedImports: These paths do not come from a file.
import { randomUUID } from "node:crypto";
import {
  appendFileSync,
  chmodSync,
  existsSync,
  lstatSync,
  mkdirSync,
  readFileSync,
  renameSync,
  rmSync,
  statSync,
  writeFileSync,
} from "node:fs";
import { dirname, join } from "node:path";
import { getSystemErrorMap } from "node:util";
import { UserError } from "./errors.ts";
import { assertNoCommittedLink } from "./git.ts";
import { formatMebibytes, inputLimits } from "./input-limits.ts";

/** A path cannot be read. */
export class UnreadableError extends UserError {
  /** A predicate such as "does not exist", for callers that name the path differently. */
  readonly reason: string;

  constructor(name: string, reason: string) {
    super(`${name} ${reason}`);
    this.reason = reason;
  }
}

/** A file is not UTF-8. */
export class EncodingError extends UnreadableError {}

/**
 * Creates a folder and its parents, unless they exist.
 *
 * @throws {UserError} If the path has a symbolic link that git tracks.
 */
export function makeFolder(folder: string, mode?: number): void {
  assertNoCommittedLink(folder);
  mkdirSync(folder, { recursive: true, mode });
}

/**
 * Writes a file and creates its folders. A concurrent reader never sees partial content. If the
 * file is a symbolic link, the link is replaced and its target stays as it is.
 */
export function writeAtomically(path: string, content: string | Buffer, mode?: number): void {
  makeFolder(dirname(path));
  const temporary = `${path}.${randomUUID()}`;
  try {
    writeFileSync(temporary, content, { mode });
    renameSync(temporary, path);
  } catch (error) {
    // It may hold credentials, under a name that git does not ignore.
    rmSync(temporary, { force: true });
    throw error;
  }
}

/** Writes files by their paths relative to a folder, and creates any missing folders. */
export function writeFiles(
  folder: string,
  files: Iterable<readonly [path: string, text: string]>,
): void {
  for (const [path, text] of files) writeAtomically(join(folder, path), text);
}

/** Appends to a file in an existing folder. `mode` applies if the file is new. */
export function appendToFile(path: string, text: string, mode?: number): void {
  assertNoCommittedLink(path);
  appendFileSync(path, text, { mode });
}

/**
 * Adds patterns to a folder's .gitignore, and keeps what is already there.
 *
 * @throws {UserError} If the .gitignore is a symbolic link.
 */
export function addIgnorePatterns(folder: string, patterns: readonly string[]): void {
  const file = join(folder, ".gitignore");
  if (lstatSync(file, { throwIfNoEntry: false })?.isSymbolicLink())
    throw new UserError(`${file} is a symbolic link, which git does not read. Make it a file.`);
  const lines = (readIfPresent(file) ?? "").split("\n");
  // A negation can override any pattern above it.
  const effective = lines.slice(lines.findLastIndex((line) => line.startsWith("!")) + 1);
  const missing = patterns.filter((pattern) => !effective.includes(pattern));
  if (missing.length > 0) appendToFile(file, `${lines.at(-1) ? "\n" : ""}${missing.join("\n")}\n`);
}

/** Creates a folder if it is missing, and hides its content from other users and from git. */
export function ensurePrivateFolder(folder: string): void {
  makeFolder(folder, 0o700);
  chmodSync(folder, 0o700);
  addIgnorePatterns(folder, ["*"]);
}

/** Returns the text of a file with a fixed name, or undefined if it does not exist. */
export const readIfPresent = (path: string) => (existsSync(path) ? readArgument(path) : undefined);

/**
 * Reads a file that the user names on the command line. It may also be a pipe, as from `<(…)`.
 *
 * @throws {UnreadableError}
 */
export const readArgument = (path: string): string =>
  explainFailure(path, () => {
    assertFileSize(path, statSync(path).size);
    return decodeText(path, readFileSync(path));
  });

/** @throws {UnreadableError} If a file of this many bytes is too large to be read. */
export function assertFileSize(name: string, size: number): void {
  if (size > inputLimits.fileBytes)
    throw new UnreadableError(name, `is larger than ${formatMebibytes(inputLimits.fileBytes)}`);
}

/**
 * Returns a file's text, without a byte order mark, and with `\n` for every kind of line end.
 *
 * @throws {EncodingError} If the bytes are not valid UTF-8.
 */
export function decodeText(name: string, bytes: Uint8Array): string {
  try {
    return new TextDecoder("utf-8", { fatal: true }).decode(bytes).replace(/\r\n?/g, "\n");
  } catch {
    if (Buffer.from(bytes).indexOf("\0GITCRYPT\0") === 0)
      throw new EncodingError(name, "is locked by git-crypt. Run git-crypt unlock");
    throw new EncodingError(name, "is not valid UTF-8. Save it as UTF-8");
  }
}

/**
 * Runs file system calls on a path.
 *
 * @throws {UnreadableError} If the operating system refuses one. Other errors pass through.
 */
export function explainFailure<T>(name: string, action: () => T): T {
  if (name.includes("\0")) throw new UnreadableError(JSON.stringify(name), "is not a valid path");
  try {
    return action();
  } catch (error) {
    const { errno = 0, code } = error as NodeJS.ErrnoException;
    const [, description] = getSystemErrorMap().get(errno) ?? [];
    if (description === undefined) throw error;
    const reasons: Record<string, string> = {
      ENOENT: "does not exist",
      ENOTDIR: "cannot be read: its path has a file where a folder is expected",
      EISDIR: "is a folder, not a file",
      EEXIST: "is a file, not a folder",
    };
    throw new UnreadableError(name, reasons[String(code)] ?? `cannot be read: ${description}`);
  }
}
