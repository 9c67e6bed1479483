/** Finds the values that talhelper has taken from the environment, and that git does not have. */
import { globSync, statSync } from "node:fs";
import { basename, dirname, resolve } from "node:path";
import { parseEnv } from "node:util";
import { mainFiles } from "../../config/previous-tools.ts";
import { isPrivateFile } from "../../config/secrets/plaintext-files.ts";
import { isReference } from "../../config/secrets/references.ts";
import { hasWordsFrom } from "../../config/secrets/repository-texts.ts";
import { findGitRoot } from "../../util/git.ts";
import { readExternalText } from "../../util/reader.ts";
import { isAmong } from "./old-files.ts";
import { withoutComments } from "./talconfig.ts";

/** The files from which a shell, direnv, mise or a task runner sets variables. */
const variableFiles = [".env", ".env.*", "*.env", ".envrc", ".envrc.*", "{.,}mise*.toml"];

/** Captures the name in `${NAME}`, `$NAME`, and in a template's `.Env.NAME` or `env "NAME"`. */
const variableUse = /(?:(?<!\$)\$\{?|\b(?:ENV|[Ee]nv)[.( ]+["']?)([A-Za-z_]\w*)/g;

/** Captures a name and its value, which is in double quotes, in single quotes or one word. */
const assignment =
  /(?<![^\s;])(\w+)(?:=|: +)(?:"((?:\\.|[^"\\])*)"|'([^']*)'|([^\s;]+))(?![^\s;])/g;

/**
 * Lists the assignments as a shell or a task runner reads them. Unlike `parseEnv`, those keep a `#`
 * in a word, and know `\"` and `export A=1 B=2;`. A variable may have several values, as in an `if`.
 */
const listAssignments = (text: string) =>
  [...text.replace(/^\s*#.*/gm, "").matchAll(assignment)].map(
    ([, name = "", double, single, word]): [string, string | undefined] => [
      name,
      double?.replace(/\\(["\\$`])/g, "$1") ?? single ?? word,
    ],
  );

/**
 * Lists the private values of the variables that the old files use. They come from the files that
 * git ignores in and above the old files' folders, and from this process's environment.
 *
 * @param files - The result of `listReusableFiles`.
 */
export function readPrivateVariables(
  root: string,
  files: ReadonlyMap<string, string>,
  oldFiles: readonly string[],
): string[] {
  const mains = oldFiles.filter((path) => mainFiles.includes(basename(path)));
  const texts = [
    ...mains.map((path) => readExternalText(resolve(root, path))),
    ...[...files].filter(([path]) => isAmong(oldFiles, path)).map(([, text]) => text),
  ];
  const names = texts
    .flatMap((text) => [...withoutComments(text).matchAll(variableUse)])
    .map(([, name = ""]) => name);
  if (names.length === 0) return [];

  const folders = [root, ...mains.map((path) => dirname(resolve(root, path)))];
  const found = [...new Set(folders.flatMap(withParents))]
    .flatMap((cwd) => globSync(variableFiles, { cwd }).map((name) => resolve(cwd, name)))
    .filter((path) => statSync(path, { throwIfNoEntry: false })?.isFile())
    .map((path) => ({
      text: readExternalText(path),
      isPrivate: isPrivateFile(root, path),
    }));
  const readable = found.filter(({ isPrivate }) => !isPrivate).map(({ text }) => text);
  const isInGit = hasWordsFrom(() => [...readable, ...files.values()].join("\n"));
  const sources = found.filter(({ isPrivate }) => isPrivate).map(({ text }) => text);
  const assigned = [...sources.map(parseEnv), process.env]
    .flatMap((variables) => Object.entries(variables))
    .concat(sources.flatMap(listAssignments));
  const used = new Set(names);
  // A value may use further variables. A Set also iterates over those that are added meanwhile.
  const valuesOf = (name: string) =>
    assigned.flatMap(([each, value]) => (each === name && value) || []);
  for (const name of used)
    for (const [, inner = ""] of valuesOf(name).join(" ").matchAll(variableUse)) used.add(inner);
  const values = [...used]
    .flatMap(valuesOf)
    .filter((value): boolean => !isReference(value))
    // One variable may hold a list.
    .flatMap((value) => [value, ...value.split(/\s*[,[\]"']+\s*/)]);
  return [...new Set(values)].filter((value) => !isInGit(value));
}

/** Returns a folder, and those above it in its repository. */
const withParents = (folder: string): string[] =>
  folder === findGitRoot(folder) ? [folder] : [folder, ...withParents(dirname(folder))];
