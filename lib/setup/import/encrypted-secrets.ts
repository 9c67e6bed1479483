/** Finds the SOPS file in which a repository already keeps an imported cluster's secrets. */
import { relative } from "node:path";
import { isDeepStrictEqual } from "node:util";
import { Repository } from "../../config/apps/flux/repository.ts";
import { type Bundle, readBundleFile } from "../../config/secrets/bundle.ts";
import { holdsClusterSecrets, isSopsEncrypted } from "../../config/secrets/detection.ts";
import { UserError } from "../../util/errors.ts";
import type { Note } from "./notes.ts";

/**
 * Returns the encrypted file that holds exactly these secrets, relative to the project. If there is
 * none, the notes say why each encrypted secrets file is not used.
 */
export async function findEncryptedSecrets(
  root: string,
  bundle: Bundle,
): Promise<{ file?: string; notes: Note[] }> {
  const candidates = [...new Repository(root).texts].filter(
    ([, text]) => isSopsEncrypted(text) && holdsClusterSecrets(text),
  );
  const notes: Note[] = [];
  for (const [path] of candidates) {
    const file = relative(root, path);
    try {
      const found = await readBundleFile(path);
      if (isDeepStrictEqual(found, bundle)) {
        const detail = "holds this cluster's secrets, so no plaintext copy was written";
        return { file, notes: [{ path: file, detail, isInformation: true }] };
      }
      if (found.cluster.id !== bundle.cluster.id) continue;
      const detail = "is not used, because some of its keys differ from those that the nodes have";
      notes.push({ path: file, detail });
    } catch (error) {
      if (!(error instanceof UserError)) throw error;
      const detail =
        "is not used, because it could not be decrypted. If it holds this cluster's secrets, " +
        "set phoebe:secrets to its path, and delete the plaintext copy once pulumi preview " +
        "works";
      notes.push({ path: file, detail });
    }
  }
  return { notes };
}
