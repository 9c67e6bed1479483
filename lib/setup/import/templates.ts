/** Finds a repository's references to 1Password, and reads the values that they stand for. */
import { existsSync, globSync } from "node:fs";
import { basename, dirname, join, resolve } from "node:path";
import { mainFiles } from "../../config/previous-tools.ts";
import { holdsClusterSecrets } from "../../config/secrets/detection.ts";
import { readReferences } from "../../config/secrets/onepassword.ts";
import { isCompleteReference } from "../../config/secrets/references.ts";
import type { Problem } from "../../util/config-error.ts";
import { attempt, UserError } from "../../util/errors.ts";
import { findGitRoot, isInside, listFiles } from "../../util/git.ts";
import { readText } from "../../util/reader.ts";
import { isCommon } from "../../util/redact.ts";
import { isAmong } from "./old-files.ts";
import { resemblesPatch } from "./old-patches.ts";
import { outputOf, type PrivateFile } from "./private-values.ts";
import { withoutComments } from "./talconfig.ts";

/**
 * What a file has to do with the machine configs, which decides what an unresolved reference means.
 *
 * - `input`: the configs were made from the file, so the import stops.
 * - `unknown`: such as a script. The import stops rather than write the keys in plain text.
 * - `unrelated`: documentation, a workflow or a Kubernetes manifest. The import only reports it.
 */
type Relevance = "input" | "unknown" | "unrelated";

/** A text file that has references to 1Password. */
export interface Template {
  /** Relative to the project. */
  readonly path: string;
  readonly relevance: Relevance;
  readonly references: readonly string[];
}

/** A template with references that could not be resolved. */
export interface UnresolvedTemplate extends Problem {
  readonly relevance: Relevance;
}

/** The files around the stack that is imported. Paths are relative to `root`, the project. */
export interface Surroundings {
  readonly root: string;
  /** The stack's name. */
  readonly name: string;
  /** The result of `listReusableFiles`. */
  readonly files: ReadonlyMap<string, string>;
  readonly oldFiles: readonly string[];
  /** The paths that the project's other stacks specify. */
  readonly used: readonly string[];
}

/**
 * Finds the templates in the project's folder, in the previous tool's folder, and among the patches
 * that the import may reuse. Inputs come first, so that a value gets the reference that they use.
 */
export function findTemplates(around: Surroundings): Template[] {
  const { root, name, files, used } = around;
  const patches = [...files].filter(([path, text]) => isTalosFile(around, path, text));
  // In a clone of phoebe, the project's folder is full of examples and tests.
  const folders = foldersOf(around).filter(
    (each) => !existsSync(resolve(root, each, "cli/phoebe.mjs")),
  );
  const paths = new Set([...patches.map(([path]) => path), ...listUnignored(root, folders)]);
  const templates = [...paths]
    .filter((path) => isInside(`stacks/${name}`, path) || !isAmong(["stacks", ...used], path))
    .flatMap((path) => {
      const text = attempt(() => readText(root, path));
      if (text instanceof UserError || !text.includes("op://") || text.includes("\0")) return [];
      // An earlier import's own references stand for values in a local file.
      const references = referencesInText(text).filter(
        (reference) => !reference.startsWith(`op://${name}/patches/`),
      );
      if (references.length === 0) return [];
      return { path, references, relevance: relevanceOf(around, path, text) };
    });
  const isInput = ({ relevance }: Template) => relevance === "input";
  return templates.sort((a, b) => Number(isInput(b)) - Number(isInput(a)));
}

/** Returns the project's folder, and that of the cluster's `talconfig.yaml` or `topf.yaml`. */
const foldersOf = ({ oldFiles }: Surroundings) => [
  ".",
  ...oldFiles.filter((path) => mainFiles.includes(basename(path))).map(dirname),
];

/** A pathspec for the `.env` files at the repository's root, where `op run` is often started. */
const topEnvFiles = ":(top,glob)*.env*";

function listUnignored(root: string, folders: readonly string[]): string[] {
  const paths = existsSync(join(findGitRoot(root), ".git"))
    ? listFiles(root, "--cached", "--others", "--exclude-standard", "--", ...folders, topEnvFiles)
    : globSync(
        folders.map((folder) => join(folder, "**/{*,.*}")),
        { cwd: root, exclude: ["**/node_modules"] },
      );
  return paths.filter((path) => !path.split("/").includes("node_modules"));
}

/** Whether a YAML file or its template describes machine configs or their secrets. */
const isTalosFile = ({ oldFiles }: Surroundings, path: string, text: string) =>
  resemblesPatch(text) ||
  holdsClusterSecrets(text) ||
  basename(path).startsWith("talenv.") ||
  [path, outputOf(path)].some((each) => isAmong(oldFiles, each));

function relevanceOf(around: Surroundings, path: string, text: string): Relevance {
  const { root, name, files, oldFiles } = around;
  if (/\.mdx?$|(^|\/)\.\w+\/workflows\//.test(path)) return "unrelated";
  // A stack can use a secrets file unread, and `readPrivateFiles` reads a template's ignored output.
  const output = outputOf(path);
  const hasIgnoredOutput =
    output !== path &&
    isAmong(oldFiles, output) &&
    !mainFiles.includes(basename(output)) &&
    !files.has(output) &&
    existsSync(resolve(root, output));
  if (holdsClusterSecrets(text) || hasIgnoredOutput) return "unknown";

  const isOfCluster = files.has(path) || isAmong([`stacks/${name}`, ...oldFiles], path);
  if (isOfCluster && isTalosFile(around, path, text)) return "input";
  const isEnvFile = /\.env(rc)?\b(?!\.(example|sample))/.test(basename(path));
  if (isEnvFile && foldersOf(around).includes(dirname(path))) return "input";
  return /^metadata:|"metadata":/m.test(text) ? "unrelated" : "unknown";
}

/** The ways to write a reference, which differ in how they show its end. Names may have spaces. */
const referenceForms = [
  // In quotes or braces.
  /(?<=(?:["']|\{\{ *)(?:ref\+)?)op:\/\/[\w ./?=-]*\w(?=\+?["']| *\}\})/,
  // As the whole value of a key, a variable or a list item.
  /(?<=^(?:[\w ./-]+(?:: +|=)| *- +)(?:ref\+)?)op:\/\/[\w ./?=-]*\w(?=\+?\s*$)/,
  // Within other text. With a variable, the match is incomplete, or ends in its first character.
  /\bop:\/\/(?:[\w./?=-]*[${]|[\w./?=-]+)/,
];
const anyReference = new RegExp(referenceForms.map(({ source }) => source).join("|"), "gm");

/** Lists the references of `op inject`, `op run` and vals in a text, outside its comments. */
const referencesInText = (text: string) => [...new Set(withoutComments(text).match(anyReference))];

const isResolvable = (reference: string) =>
  isCompleteReference(reference) && !/[${]/.test(reference);

/** Lists what a match may mean. A space is either in a field's name, or ends the reference. */
const readingsOf = (match: string) => [match, match.replace(/ .*/, "")].filter(isResolvable);

const requestsOf = (templates: readonly Template[]) => [
  ...new Set(templates.flatMap(({ references }) => references).flatMap(readingsOf)),
];

/** Lists the items that {@link readTemplates} reads, as `op://<vault>/<item>`. */
export const itemsOf = (templates: readonly Template[]) => [
  ...new Set(requestsOf(templates).map((reference) => reference.split("/", 4).join("/"))),
];

/**
 * Resolves the references of all templates with one login.
 *
 * @returns The values that the import has to hide, and the templates that lack some values.
 */
export async function readTemplates(
  around: Surroundings,
  templates: readonly Template[],
): Promise<{ read: PrivateFile[]; unresolved: UnresolvedTemplate[] }> {
  const results = await readReferences(requestsOf(templates)).catch((error) => {
    if (!(error instanceof UserError)) throw error;
    return error;
  });
  if (results instanceof UserError) {
    const detail = results.message;
    const unresolved = templates.map(({ path, relevance }) => ({ path, relevance, detail }));
    return { read: [], unresolved };
  }

  const publicText = textOfTalosFiles(around);
  const publicWords = new Set(publicText.split(/\W+/));
  // A value such as "admin" may be in a config by coincidence. It counts as private only if an
  // input refers to it, and no other Talos file accounts for it. An app may also share a longer
  // value with a patch, such as a time server, and must not get to change that patch.
  const isPrivate = (value: string, relevance: Relevance) =>
    isCommon(value)
      ? relevance === "input" && !publicWords.has(value)
      : relevance !== "unrelated" || !publicText.includes(value);
  const isResolved = (reference: string) => "value" in (results.get(reference) ?? {});
  const chooseReading = (match: string) => readingsOf(match).find(isResolved) ?? match;
  const read: PrivateFile[] = [];
  const unresolved: UnresolvedTemplate[] = [];
  for (const { path, relevance, references } of templates) {
    const plaintexts: [string, string][] = [];
    const problems: string[] = [];
    for (const reference of references.map(chooseReading)) {
      const result = results.get(reference) ?? { problem: "write it in full, without variables" };
      if ("problem" in result) problems.push(`${reference}: ${result.problem}`);
      else if (isPrivate(result.value, relevance)) plaintexts.push([reference, result.value]);
    }
    const values = plaintexts.map(([, value]) => value);
    read.push({ type: "template", path: resolve(around.root, path), values, plaintexts });
    const [first, ...others] = problems;
    const more = others.length > 0 ? ` (and ${others.length} more)` : "";
    if (first) unresolved.push({ path, relevance, detail: first + more });
  }
  return { read, unresolved };
}

/** Returns the text that git tracks in patches and their templates, outside references. */
function textOfTalosFiles(around: Surroundings): string {
  const tracked = new Set(listFiles(around.root, "--cached", "--", ":/"));
  return [...around.files]
    .filter(([path, text]) => tracked.has(path) && isTalosFile(around, path, text))
    .map(([, text]) => withoutComments(text).replace(anyReference, ""))
    .join("\n");
}

/** Joins the templates that have the same problem, so that an outage is reported once. */
export const summarizeUnresolved = (unresolved: readonly Problem[]): Problem[] =>
  [...Map.groupBy(unresolved, ({ detail }) => detail)].map(([detail, group]) => ({
    path: group.map(({ path }) => path).join(", "),
    detail,
  }));

/**
 * Checks that no unresolved reference may stand for a value that would be written in plain text.
 *
 * @param keys - How the import is about to store the cluster's keys.
 * @throws {UserError} Lists the templates.
 */
export function assertResolved(
  unresolved: readonly UnresolvedTemplate[],
  keys: "plaintext" | "protected",
): void {
  const obstacles = unresolved.filter(
    ({ relevance }) => relevance === "input" || (relevance === "unknown" && keys === "plaintext"),
  );
  if (obstacles.length === 0) return;
  throw new UserError(
    [
      "Nothing was written. The machine configs may contain values that you keep in 1Password, and",
      "phoebe has to read those values to leave them there. It cannot resolve the references in:",
      ...summarizeUnresolved(obstacles).map(({ path, detail }) => `  ${path}: ${detail}`),
      "Fix that, or comment out the references that this cluster does not use, and import again.",
      "With --no-encrypted, the import may write the cluster's keys to a plaintext file that",
      "git ignores, and other private values into the patches, including those from SOPS files.",
    ].join("\n"),
  );
}
