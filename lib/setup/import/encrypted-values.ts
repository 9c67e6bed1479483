/** Reads the values that a repository keeps encrypted, so that an import keeps them out of git. */
import { relative, resolve } from "node:path";
import { argv } from "../../clients/arguments.ts";
import { runProgram } from "../../clients/process.ts";
import type { Repository } from "../../config/apps/flux/repository.ts";
import { holdsClusterSecrets, isSopsEncrypted } from "../../config/secrets/detection.ts";
import { UserError } from "../../util/errors.ts";
import { readArgument } from "../../util/files.ts";
import { isInside } from "../../util/git.ts";
import { parseDocuments } from "../../util/yaml.ts";

/**
 * Lists the SOPS files among the previous tool's files, such as `talenv.sops.yaml` or an encrypted
 * patch. The cluster's own secrets are left out, because the import recognizes those anyway.
 *
 * @param oldFiles - Files and folders, relative to the project.
 */
export function findEncryptedFiles(repository: Repository, oldFiles: readonly string[]): string[] {
  const root = repository.projectRoot;
  return [...repository.texts]
    .filter(([path]) => oldFiles.some((old) => isInside(resolve(root, old), path)))
    .filter(([, text]) => isSopsEncrypted(text) && !holdsClusterSecrets(text))
    .map(([path]) => path);
}

/**
 * Returns the strings that are encrypted in SOPS files. They are never written to disk.
 *
 * @throws {UserError} Lists the files that cannot be decrypted.
 */
export async function decryptValues(files: readonly string[]): Promise<string[]> {
  const values: string[] = [];
  const failures: string[] = [];
  for (const file of files) {
    const encrypted = readArgument(file);
    try {
      const decrypted = await runProgram("sops", argv`--decrypt ${file}`);
      // SOPS can leave a part of a file unencrypted.
      const readable = new Set(valuesIn(file, encrypted));
      values.push(...valuesIn(file, decrypted).filter((value) => !readable.has(value)));
    } catch (error) {
      if (!(error instanceof UserError)) throw error;
      failures.push(`  ${relative(".", file)}: ${error.message.split(/(?<=\.) /)[0]}`);
    }
  }
  if (failures.length === 0) return values.filter(Boolean);
  throw new UserError(
    [
      "Nothing was written. The machine configs may contain values that you keep encrypted, and",
      "phoebe has to read those values to keep them out of git. It cannot decrypt:",
      ...failures,
      "Make sure that sops --decrypt works for each file, and import again. To import without them,",
      "add --no-encrypted, and read the patches before you commit them.",
    ].join("\n"),
  );
}

/** The keys of a patch that only say what it is about. By default, SOPS encrypts those too. */
const structuralKeys = ["apiVersion", "kind", "op", "type", "provider", "interface", "link"];

function valuesIn(file: string, text: string): string[] {
  if (file.endsWith(".env")) return text.split("\n").map((line) => line.replace(/^[^=]*=?/, ""));
  const leavesOf = (value: unknown): string[] => {
    if (typeof value === "string" || typeof value === "number") return [String(value)];
    return Object.entries(value ?? {}).flatMap(([key, child]) =>
      structuralKeys.includes(key) ? [] : leavesOf(child),
    );
  };
  return parseDocuments(file, text, { secret: true }).flatMap(({ content }) => leavesOf(content));
}
