/** File system helpers. What a stack or a Flux repository names is read by `reader.ts` instead. */
// biome-ignore-all lint/style/noRestrictedImports: These paths do not come from a file.
import { randomUUID } from "node:crypto";
import { existsSync, mkdirSync, readFileSync, renameSync, rmSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { getSystemErrorMap } from "node:util";
import { UserError } from "./errors.ts";

/** A path cannot be read. */
export class UnreadableError extends UserError {
  /** A predicate such as "does not exist", for callers that name the path differently. */
  readonly reason: string;

  constructor(name: string, reason: string) {
    super(`${name} ${reason}`);
    this.reason = reason;
  }
}

/** Writes a file and creates its folders. A concurrent reader never sees partial content. */
export function writeAtomically(path: string, content: string | Buffer, mode?: number): void {
  mkdirSync(dirname(path), { recursive: true });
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
  for (const [path, text] of files) {
    mkdirSync(dirname(join(folder, path)), { recursive: true });
    writeFileSync(join(folder, path), text);
  }
}

/** Returns the text of a file with a fixed name, or undefined if it does not exist. */
export const readIfPresent = (path: string) => (existsSync(path) ? readArgument(path) : undefined);

/**
 * Reads a file that the user names on the command line. It may also be a pipe, as from `<(…)`.
 *
 * @throws {UnreadableError}
 */
export const readArgument = (path: string): string =>
  explainFailure(path, () => readFileSync(path, "utf8"));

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
      ENOTDIR: "cannot be read: it names a file where a folder is expected",
      EISDIR: "is a folder, not a file",
    };
    throw new UnreadableError(name, reasons[String(code)] ?? `cannot be read: ${description}`);
  }
}
