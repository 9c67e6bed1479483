/** Points users of Argo CD to its guide. phoebe does not read their Applications. */
import type { Note } from "../../lib/setup/import/notes.ts";
import { UnreadableError } from "../../lib/util/files.ts";
import { findGitRoot, listFiles } from "../../lib/util/git.ts";
import { docLink } from "../../lib/util/paths.ts";
import { readText } from "../../lib/util/reader.ts";

/** The step that an import leaves to a user of Argo CD. */
export const argoCdNote: Note = {
  path: "Argo CD",
  detail:
    "its Applications are not read. Declare what a rebuild needs before Argo CD runs: " +
    docLink("guides/use-argo-cd.md"),
};

/** Whether the project's git repository has an Application or an ApplicationSet. */
export function hasApplications(root: string): boolean {
  const gitRoot = findGitRoot(root);
  const files = listFiles(
    gitRoot,
    "--cached",
    "--others",
    "--exclude-standard",
    "--",
    "*.yaml",
    "*.yml",
  );
  return files.some((file) => {
    try {
      const text = readText(gitRoot, file);
      return text.includes("argoproj.io/") && /^kind: *["']?Application(Set)?\b/m.test(text);
    } catch (error) {
      if (!(error instanceof UnreadableError)) throw error;
      return false;
    }
  });
}
