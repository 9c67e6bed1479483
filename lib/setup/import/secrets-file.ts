/** Finds the SOPS file or the 1Password template that has an imported cluster's secrets. */
import { dirname, relative, resolve } from "node:path";
import { isDeepStrictEqual } from "node:util";
import type { Repository } from "../../config/apps/flux/repository.ts";
import { findMainFiles } from "../../config/previous-tools.ts";
import { readBundleFile, readSecretsFile } from "../../config/secrets/bundle.ts";
import { holdsClusterSecrets, isSopsEncrypted } from "../../config/secrets/detection.ts";
import { referencesIn, type SecretsByReference } from "../../config/secrets/references.ts";
import { attempt, UserError } from "../../util/errors.ts";
import type { Note } from "./notes.ts";
import { clusterNameOf, type ImportSource } from "./read.ts";

/**
 * Returns the file that holds exactly the cluster's secrets, relative to the project. If there is
 * none, the notes say why each secrets file is not used. A template that cannot be resolved is
 * used if it is the only one beside the cluster's other files, since wrong secrets change no node.
 *
 * @param used - The paths that the project's other stacks specify.
 * @param known - The values that have already been read from 1Password.
 */
export async function findSecretsFile(
  { projectRoot: root, texts }: Repository,
  name: string,
  source: ImportSource,
  used: readonly string[],
  known?: SecretsByReference,
): Promise<{ file?: string; notes: Note[] }> {
  const candidates = [...texts]
    .filter(
      ([path, text]) =>
        holdsClusterSecrets(text) && !used.some((other) => resolve(root, other) === path),
    )
    .filter(([, text]) => isSopsEncrypted(text) || text.includes("op://"));
  const notes: Note[] = [];
  const unread: [file: string, text: string][] = [];
  for (const [path, text] of candidates) {
    const file = relative(root, path);
    const found = await readBundleFile(path, known).catch((error) => {
      if (!(error instanceof UserError)) throw error;
      unread.push([file, text]);
    });
    if (isDeepStrictEqual(found, source.bundle)) {
      const detail = "holds this cluster's secrets, so no plaintext copy was written";
      return { file, notes: [{ path: file, detail, isInformation: true }] };
    }
    const detail = "is not used, because some of its keys differ from those that the nodes have";
    if (found?.cluster.id === source.bundle.cluster.id) notes.push({ path: file, detail });
  }

  const folders = findMainFiles(root, clusterNameOf(source)).map(dirname);
  const isBeside = (file: string) =>
    folders.length > 0
      ? folders.includes(dirname(resolve(root, file)))
      : /^[^/]+\.ya?ml\.\w+$/.test(file);
  const isValid = (file: string) =>
    !(attempt(() => referencesIn(file, readSecretsFile(root, file).text)) instanceof UserError);
  const [file, ...others] = unread
    .filter(([file, text]) => !isSopsEncrypted(text) && isBeside(file) && isValid(file))
    .map(([file]) => file);
  if (file && others.length === 0) {
    const detail =
      "is used for the cluster's secrets, but 1Password could not be read. Set OP_ACCOUNT or " +
      "OP_SERVICE_ACCOUNT_TOKEN, and check the secrets against the nodes:\n" +
      `pulumi preview --stack ${name}`;
    return { file, notes: [{ path: file, detail }] };
  }
  return { notes: [...notes, ...unread.map(explainUnread)] };
}

const explainUnread = ([path, text]: [string, string]): Note => ({
  path,
  detail:
    `is not used, because it could not be ${isSopsEncrypted(text) ? "decrypted" : "resolved"}. ` +
    "If it holds this cluster's secrets, set phoebe:secrets to its path, and delete the " +
    "plaintext copy once pulumi preview works",
});
