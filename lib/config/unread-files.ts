/** Refuses the files in phoebe's folders that it would otherwise skip without a word. */
import { globSync, lstatSync } from "node:fs";
import { dirname, relative, resolve } from "node:path";
import { ConfigError, type Problem } from "../util/config-error.ts";
import { asYamlName, isNeverInput } from "../util/file-names.ts";
import { isInside } from "../util/git.ts";
import { exists, readText } from "../util/reader.ts";
import { stringsIn } from "../util/values.ts";
import { Repository } from "./apps/flux/repository.ts";
import { isKustomizationFile } from "./apps/kustomize.ts";

/** A file that is not read. Its path is relative to the project. */
export interface UnreadFile {
  readonly path: string;
  /** A sentence without its full stop, such as "Rename it to values.yaml". */
  readonly advice: string;
  /** The folder that the file is in and that is skipped as a whole, if there is one. */
  readonly folder?: string;
}

/**
 * Refuses unread files, except hidden ones, backups, documentation and those that something refers
 * to, such as another stack's values.
 *
 * @throws {ConfigError} Says for each file what it should be called, or where it belongs.
 */
export function refuseUnread(root: string, subject: string, files: readonly UnreadFile[]): void {
  const suspects = files.filter(({ path }) => !isNeverInput(path));
  if (suspects.length === 0) return;
  const isReferredTo = findReferences(root);
  const problems = suspects
    .filter((file) => !isReferredTo(file))
    .map(({ path, advice }): Problem => ({ path, detail: `is not read. ${advice}` }));
  if (problems.length > 0) throw new ConfigError(subject, problems);
}

/** Advises a new name for a file, without overwriting a file that has that name. */
export function adviseRenaming(root: string, path: string, name = asYamlName(path)): string {
  const target = resolve(root, dirname(path), name);
  // Where letter case is ignored, the file itself exists under the new name.
  const isTaken = exists(target) && lstatSync(target).ino !== lstatSync(resolve(root, path)).ino;
  return isTaken ? `Merge it into ${name}` : `Rename it to ${name}`;
}

/** The files that name paths: stack files, `release.yaml`, `flux.yaml` and kustomizations. */
const referrers = "**/{Pulumi*,release,flux}.yaml";

/** Returns a test of whether a YAML file or the Pulumi program names a file, or its folder. */
function findReferences(root: string): (file: UnreadFile) => boolean {
  const repository = new Repository(root);
  const exclude = ["**/node_modules"];
  const own = globSync(referrers, { cwd: root, exclude }).map((file) => resolve(root, file));
  const kustomizations = [...repository.texts.keys()].filter(isKustomizationFile);
  const pathsIn = (file: string, base: string) =>
    repository
      .documentsIn(file)
      .flatMap(({ content }) => stringsIn(content))
      // A generator's file may be written as `key=path`.
      .map((text) => resolve(base, text.replace(/^[\w.-]+=/, "")));
  const named = new Set([
    ...own.flatMap((file) => pathsIn(file, root)),
    ...kustomizations.flatMap((file) => pathsIn(file, dirname(file))),
  ]);
  const programs = globSync("*.{ts,mts,js,mjs}", { cwd: root }).map((file) => readText(root, file));

  return ({ path, folder = path }) => {
    for (
      let each = resolve(root, path);
      isInside(resolve(root, folder), each);
      each = dirname(each)
    ) {
      const name = relative(root, each);
      if (named.has(each) || programs.some((text) => text.includes(name))) return true;
    }
    return false;
  };
}
