/** Reads the values that a repository keeps private, so that an import can hide them. */
import { existsSync, globSync, realpathSync } from "node:fs";
import { basename, dirname, join, relative, resolve } from "node:path";
import { parseEnv } from "node:util";
import { argv } from "../../clients/arguments.ts";
import { runProgram } from "../../clients/process.ts";
import { mainFiles } from "../../config/previous-tools.ts";
import { pairValues } from "../../config/secrets/bundle.ts";
import { holdsClusterSecrets, isSopsEncrypted } from "../../config/secrets/detection.ts";
import { withoutSopsMetadata } from "../../config/secrets/references.ts";
import { hasWordsFrom } from "../../config/secrets/repository-texts.ts";
import { attempt, UserError } from "../../util/errors.ts";
import { listFiles, listFilteredFiles } from "../../util/git.ts";
import { exists, readExternalText } from "../../util/reader.ts";
import { stringsIn } from "../../util/values.ts";
import { parseDocuments } from "../../util/yaml.ts";
import { isAmong, listOldInputs } from "./old-files.ts";
import { resemblesPatch } from "./old-patches.ts";
import { freeTextsIn, withoutExpressions } from "./talconfig.ts";
import { readPrivateVariables } from "./variables.ts";

/** A file whose values cannot be read in git. */
export interface PrivateFile {
  readonly type: "encrypted" | "ignored" | "template";
  /** The absolute path. */
  readonly path: string;
  readonly values: readonly string[];
  /** The values by their encrypted form, or by their 1Password reference. */
  readonly plaintexts: readonly [string, string][];
}

/** Whether a file in YAML or JSON is encrypted with SOPS. */
const isSopsFile = (text: string) => isSopsEncrypted(text) || /^\s*\{.*"sops": *\{/s.test(text);

/** talhelper's encrypted variables count even if they are damaged, or were left decrypted. */
const needsSops = (path: string, text: string) =>
  isSopsFile(text) || (/(^|\/)talenv\.sops\.ya?ml$/.test(path) && /^[^#\n]*:/m.test(text));

/** Whether a SOPS file may be a patch. Unlike a Kubernetes object, a patch has no metadata. */
const mayBePatch = (text: string) =>
  resemblesPatch(text) || (/^apiVersion: ENC\[/m.test(text) && !/^metadata:/m.test(text));

/**
 * Reads the SOPS files among the files in which the import looks for patches, those old files that
 * git does not have, the patches that a filter such as git-crypt protects, and the variables that
 * the old files use. The cluster's own secrets are left out, because the import recognizes those.
 *
 * @param files - The result of `listReusableFiles`.
 * @param further - The absolute paths of further SOPS files.
 * @throws {UserError} Lists the files that cannot be read.
 */
export async function readPrivateFiles(
  root: string,
  files: ReadonlyMap<string, string>,
  oldFiles: readonly string[],
  further: readonly string[],
): Promise<PrivateFile[]> {
  const isOld = (path: string) => isAmong(oldFiles, path);
  const inputs = listOldInputs(root, oldFiles);
  const unlisted = inputs
    .filter((path) => /\.(ya?ml|json)$/.test(path) && !files.has(path))
    .map((path) => resolve(root, path))
    .filter((path) => existsSync(path));
  // `files` also lacks what git has as JSON, behind a link, or in a folder that starts with a dot.
  const realRoot = realpathSync(root);
  const tracked = listFiles(root, "--cached", "--", ":/").map((path) => resolve(realRoot, path));
  const filtered = listFilteredFiles(root).filter((path) => existsSync(path));
  const inGit = unlisted.filter((path) => {
    const real = realpathSync(path);
    return tracked.includes(real) && !filtered.includes(real);
  });
  const ignored = [
    ...unlisted.filter((path) => !inGit.includes(path)),
    ...filtered.filter((path) => /\.ya?ml$/.test(path) && resemblesPatch(readExternalText(path))),
  ];
  const encrypted = [
    ...[...files].filter(([path, text]) => isOld(path) || mayBePatch(text)),
    ...inGit.map((path) => [path, readExternalText(path)] as const),
  ]
    .filter(([path, text]) => needsSops(path, text) && !holdsClusterSecrets(text))
    .map(([path]) => resolve(root, path));
  // An ignored file may be generated from a template, whose own values are no secret.
  const readIgnored = async (path: string) => {
    const templates = [...files].filter(([other]) => resolve(root, other).startsWith(`${path}.`));
    const texts = templates.map(([, text]) => withoutExpressions(text));
    const file = await readPrivateFile("ignored", path, texts);
    if (!isMainFile(path)) return file;
    // The template of a main file may be in any folder.
    const isInGit = hasWordsFrom(() => [...files.values()].join("\n"));
    return { ...file, values: file.values.filter((value) => !isInGit(value)) };
  };
  const readers = new Map<string, (path: string) => Promise<PrivateFile>>([
    ...[...encrypted, ...further].map((path) => [path, readEncrypted] as const),
    ...ignored.map((path) => [path, readIgnored] as const),
  ]);

  const read: PrivateFile[] = [];
  const failures = describeMissingInputs(root, inputs, files);
  for (const [path, reader] of readers) {
    try {
      read.push(await reader(path));
    } catch (error) {
      if (!(error instanceof UserError)) throw error;
      failures.push(`  ${relative(".", path)}: ${error.message.split(/(?<=\.) /)[0]}`);
    }
  }
  const values = readPrivateVariables(root, files, oldFiles);
  if (values.length > 0) read.push({ type: "ignored", path: root, values, plaintexts: [] });
  if (failures.length === 0) return read;
  throw new UserError(
    [
      "Nothing was written. The machine configs may contain values that you keep encrypted or out",
      "of git, and phoebe has to read those values to hide them too. It cannot read:",
      ...failures,
      "Make sure that sops --decrypt works, and import again. To import without these files, add",
      "--no-encrypted, and read the patches before you commit them.",
    ].join("\n"),
  );
}

/**
 * Describes each missing patch or broken link among the old tool's inputs, and among the templates
 * of `talenv` beside them. A patch that a template generates is not missing.
 */
function describeMissingInputs(
  root: string,
  inputs: readonly string[],
  files: ReadonlyMap<string, string>,
): string[] {
  const variables = [".", ...inputs.map(dirname)].map((folder) => join(folder, "talenv.*"));
  const generated = [...files.keys()].map(outputOf);
  return [...new Set([...inputs, ...globSync(variables, { cwd: root })])].flatMap((input) => {
    const path = resolve(root, input);
    const name = relative(".", path);
    if (existsSync(path)) return [];
    if (exists(path)) return `  ${name}: is a broken link. Restore its target.`;
    if (generated.includes(input)) return [];
    return `  ${name}: is missing. Restore it. If no node has it, remove it from talconfig.`;
  });
}

/** Returns the file that a template generates, such as `a.yaml` for `a.yaml.optpl`. */
export const outputOf = (path: string) => path.replace(/(?<=\.ya?ml)\.\w+$/, "");

const isMainFile = (path: string) => mainFiles.includes(basename(path));

const readEncrypted = (path: string) => readPrivateFile("encrypted", path);

/** @param templates - Texts whose values are readable in git. */
async function readPrivateFile(
  type: PrivateFile["type"],
  path: string,
  templates: readonly string[] = [],
): Promise<PrivateFile> {
  const stored = readExternalText(path);
  // A whole machine config is the old tool's output, and does not show which values are private.
  if (type === "ignored" && /^version: v1alpha1/m.test(stored) && /^ +ca:/m.test(stored))
    return { type, path, values: [], plaintexts: [] };

  const usesSops = type === "encrypted" || isSopsFile(stored);
  const text = usesSops ? await runProgram("sops", argv`--decrypt ${path}`) : stored;
  // SOPS can leave a part of a file unencrypted.
  const inGit = type === "encrypted" ? [stored] : templates;
  const readable = new Set(inGit.flatMap((each) => [attempt(() => valuesIn(path, each))].flat()));
  const parse = (yaml: string) => parseDocuments(path, withoutSopsMetadata(yaml), { secret: true });
  const all =
    type === "ignored" && isMainFile(path)
      ? parse(withoutExpressions(text)).flatMap(({ content }) => freeTextsIn(path, content))
      : valuesIn(path, text);
  const values = all.filter((value) => value && !readable.has(value));
  const plaintexts = resemblesPatch(stored) ? pairValues(parse(stored), parse(text)) : [];
  return { type, path, values, plaintexts };
}

/** The keys of a patch that only say what it is about. By default, SOPS encrypts those too. */
const structuralKeys = ["apiVersion", "kind", "op", "type", "provider", "interface", "link"];

function valuesIn(file: string, text: string): string[] {
  if (file.endsWith(".env")) {
    // For SOPS, a value is the rest of its line. A shell removes quotes and comments.
    const verbatim = text.split("\n").map((line) => line.replace(/^[^=]*=?/, ""));
    return [...new Set([...verbatim, ...stringsIn(parseEnv(text))])];
  }
  const leavesOf = (value: unknown): string[] => {
    if (typeof value === "string" || typeof value === "number") return [String(value)];
    return Object.entries(value ?? {}).flatMap(([key, child]) =>
      structuralKeys.includes(key) && typeof child === "string" ? [] : leavesOf(child),
    );
  };
  return parseDocuments(file, text, { secret: true }).flatMap(({ content }) => leavesOf(content));
}
