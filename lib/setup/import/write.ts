/** Writes an imported stack into the project, without losing files that git cannot restore. */

import { chmodSync, existsSync, mkdirSync, renameSync, rmSync } from "node:fs";
import { join } from "node:path";
import { isDeepStrictEqual } from "node:util";
import { parseDocument, stringify } from "yaml";
import type { Node } from "../../config/schema.ts";
import { encryptedPatchSecretsFile, patchSecretsFile } from "../../config/secrets/bundle.ts";
import { assertKeptOutOfGit } from "../../config/secrets/plaintext-files.ts";
import { isReference } from "../../config/secrets/references.ts";
import { readStackFile } from "../../config/settings.ts";
import { shellPath } from "../../util/command-line.ts";
import { UserError } from "../../util/errors.ts";
import { addIgnorePatterns, writeAtomically } from "../../util/files.ts";
import { assertNoCommittedLink, listFiles, matchesIndex } from "../../util/git.ts";
import {
  readExternalFile,
  readExternalText,
  readOptionalText,
  readText,
} from "../../util/reader.ts";
import { sha256 } from "../../util/strings.ts";
import { valueAt } from "../../util/values.ts";
import { parseYaml, withoutAnchors } from "../../util/yaml.ts";
import { schemaComment, writeProject } from "../project.ts";
import type { ImportedStack } from "./stack.ts";
import { identityFile, type Target } from "./target.ts";

/** Keys to delete from an existing stack file if the import omits them, meaning "the default". */
const defaultedKeys = ["talosVersion", "schematic", "platform", "secureBoot", "groups"];

const secretsFile = "talsecret.yaml";
const regenerated = ["patches", "schematics", encryptedPatchSecretsFile];

/**
 * Writes an imported stack. It replaces only files that git can restore.
 *
 * @param target - Whether the stack is new, or already belongs to this cluster.
 */
export function writeStack(
  root: string,
  name: string,
  imported: ImportedStack,
  target: Target,
): void {
  const [stackFile, folder] = [`Pulumi.${name}.yaml`, `stacks/${name}`];
  const previous = target === "same-cluster" ? readStackFile(root, stackFile) : {};
  const secrets = secretFiles(root, folder, imported, previous.secrets);
  const files = new Map([
    ...imported.files,
    [identityFile, `${sha256(imported.bundle.cluster.id)}\n`],
  ]);
  // git stores no empty folder, so a clone would lack this one.
  if (![...files.keys()].some((file) => file.startsWith("patches/")))
    files.set("patches/.gitkeep", "");
  const inFolder = (file: string) => `${folder}/${file}`;

  for (const file of [".", ...secrets.keys()]) assertNoCommittedLink(join(root, folder, file));
  assertStaged(root, [stackFile, folder]);
  assertNoneIgnored(root, [...regenerated, ...files.keys()].map(inFolder));
  for (const file of secrets.keys())
    assertKeptOutOfGit(root, inFolder(file), { willBeIgnored: true });

  writeProject(root);
  const path = (file: string) => join(root, folder, file);
  for (const part of regenerated) rmSync(path(part), { recursive: true, force: true });
  mkdirSync(path("patches"), { recursive: true });
  if (secrets.size > 0)
    addIgnorePatterns(path("."), [`/${secretsFile}`, `/${patchSecretsFile}`, "/*.bak"]);
  for (const file of secrets.keys()) assertKeptOutOfGit(root, inFolder(file));
  for (const [file, text] of secrets) writeSecret(path(file), text);
  for (const [file, text] of files) writeAtomically(path(file), text);

  const hasApps = [...files.keys()].some((file) => file.startsWith("apps/"));
  const apps = target === "same-cluster" ? {} : { apps: hasApps ? inFolder("apps") : [] };
  updateStackFile(root, stackFile, previous, { ...imported.stack, ...apps });
}

/** Returns the plaintext secret files to write, by name. */
function secretFiles(
  root: string,
  folder: string,
  { stack, bundle, values: patchSecrets }: ImportedStack,
  declaredSource: unknown,
): Map<string, string> {
  const path = join(root, folder, secretsFile);
  const existing = existsSync(path)
    ? parseYaml(path, readExternalText(path), { secret: true })
    : undefined;
  const id = isReference(existing) ? existing : valueAt(existing, "cluster", "id");
  // A 1Password or SOPS reference cannot be compared with the ID. For an existing stack, the
  // caller has already checked that it belongs to this cluster.
  const isVerifiedReference = isReference(id) && declaredSource !== undefined;
  if (id !== undefined && id !== bundle.cluster.id && !isVerifiedReference)
    throw new UserError(
      `${folder}/${secretsFile} has the secrets of another cluster. ` +
        "Choose another name: --stack <name>",
    );

  const files = new Map<string, string>();
  // Do not write plaintext again if the user has moved the secrets, for example to 1Password.
  if ((declaredSource ?? stack.secrets) === `${folder}/${secretsFile}` && !isVerifiedReference)
    files.set(secretsFile, stringify(bundle));
  if (patchSecrets.size > 0)
    files.set(
      patchSecretsFile,
      `${JSON.stringify(Object.fromEntries(patchSecrets), undefined, 2)}\n`,
    );
  return files;
}

/** Writes a secret file. Different old content is backed up, because git cannot restore it. */
function writeSecret(path: string, text: string): void {
  if (existsSync(path)) {
    chmodSync(path, 0o600);
    if (readExternalFile(path).toString() === text) return;
    renameSync(path, `${path}.${Date.now()}.bak`);
  }
  writeAtomically(path, text, 0o600);
}

/** Sets the imported keys, and keeps the user's other keys and comments. */
function updateStackFile(
  root: string,
  file: string,
  previous: Record<string, unknown>,
  stack: Record<string, unknown>,
): void {
  const path = join(root, file);
  const newStackFile = `${schemaComment(root, file, "phoebe")}config: {}\n`;
  const document = parseDocument(readOptionalText(root, file) ?? newStackFile);
  if (!document.get("config")) document.set("config", document.createNode({}));
  Object.assign(document.get("config") as object, { flow: false });

  const known = new Map(((previous.nodes ?? []) as Node[]).map((node) => [node.hostname, node]));
  const nodes = (stack.nodes as Node[]).map((node) => {
    const entry = Object.entries({ ...known.get(node.hostname), ...node });
    return Object.fromEntries(entry.filter(([key]) => key in node || !defaultedKeys.includes(key)));
  });

  for (const key of defaultedKeys)
    if (!(key in stack)) document.deleteIn(["config", `phoebe:${key}`]);
  for (const [key, value] of Object.entries({ ...stack, nodes })) {
    const isUsersChoice = key === "secrets" && previous[key] !== undefined;
    if (!isUsersChoice && !isDeepStrictEqual(previous[key], value))
      document.setIn(["config", `phoebe:${key}`], document.createNode(value, withoutAnchors));
  }
  writeAtomically(path, document.toString({ lineWidth: 0 }));
}

/** Refuses to replace files that git cannot restore. */
function assertStaged(root: string, paths: readonly string[]): void {
  const existing = paths.filter((path) => existsSync(join(root, path)));
  if (existing.length === 0 || matchesIndex(root, existing)) return;
  throw new UserError(
    `The import would overwrite unstaged changes in ${existing.join(" or ")}. ` +
      `Stage them first: git add ${existing.map(shellPath).join(" ")}`,
  );
}

/** Refuses to replace files that git ignores, such as a patch that holds a key. */
function assertNoneIgnored(root: string, paths: readonly string[]): void {
  const ignored = listFiles(root, "--others", "--ignored", "--exclude-standard", "--", ...paths);
  if (ignored.length > 0)
    throw new UserError(
      `The import would replace files that git ignores. Move them first: ${ignored.join(", ")}`,
    );
}

/** Sets `phoebe:apps` to `[]`, and keeps the folder. */
export function disableApps(root: string, name: string): void {
  const file = `Pulumi.${name}.yaml`;
  const document = parseDocument(readText(root, file));
  document.setIn(["config", "phoebe:apps"], document.createNode([]));
  writeAtomically(join(root, file), document.toString({ lineWidth: 0 }));
}
