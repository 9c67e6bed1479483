/** Finds the parts of a repository's bootstrap that an import does not evaluate, and names them. */
import { join, relative } from "node:path";
import type { Note } from "../../lib/setup/import/notes.ts";
import { UnreadableError } from "../../lib/util/files.ts";
import { findGitRoot, listFiles } from "../../lib/util/git.ts";
import { docLink } from "../../lib/util/paths.ts";
import { readText } from "../../lib/util/reader.ts";

/** Texts by their path from the project. */
type Files = readonly (readonly [path: string, text: string])[];

/**
 * Returns the steps that are left to the user. They quote nothing, because a command may have a
 * secret in its arguments.
 *
 * @param runsArgoCd - Whether the cluster is known to run Argo CD.
 */
export function findManualSteps(root: string, runsArgoCd = false): Note[] {
  const files = readFiles(root);
  const usesArgoCd = runsArgoCd || declares(files, "argoproj.io/", "Application(Set)?");
  const keys = encryptedKinds
    .filter(({ group, kind }) => declares(files, group, kind))
    .map(({ kind }) => ({
      path: `${kind}s`,
      detail:
        "a new cluster cannot decrypt them without their controller's current key. Back it up, " +
        `and let the stack create it: ${docLink("guides/add-an-app.md#add-a-secret")}`,
    }));
  return [...(usesArgoCd ? [argoCdNote] : []), ...keys, ...describeScripts(files)];
}

/** Says why a new stack without apps does not use the repository's Flux files, if there are any. */
export function explainUnusedFlux(root: string): Note[] {
  const isFlux = /apiVersion["']?: *["']?(\w+\.toolkit\.fluxcd|fluxcd\.controlplane)\.io\//;
  const [example] =
    readFiles(root).find(([path, text]) => /\.ya?ml$/.test(path) && isFlux.test(text)) ?? [];
  if (!example) return [];
  const reason =
    "an import takes only the releases of a bootstrap helmfile, Flux itself, and a CNI and " +
    "CoreDNS that Talos does not deploy. It found none that it could use, and searches no " +
    "hidden folder";
  const detail =
    `are not used (${example}, for example), because ${reason}. To refer to them, see ` +
    docLink("guides/use-your-flux-repository.md");
  return [{ path: "Flux's files", detail }];
}

const argoCdNote: Note = {
  path: "Argo CD",
  detail:
    "its Applications are not read. Declare what a rebuild needs before Argo CD runs, including " +
    `its credentials and decryption keys: ${docLink("guides/add-an-app.md#use-argo-cd")}`,
};

/** Kinds that a controller decrypts, with a key that is usually only in the cluster. */
const encryptedKinds = [
  { group: "bitnami.com/", kind: "SealedSecret" },
  { group: "isindir.github.com/", kind: "SopsSecret" },
];

function declares(files: Files, group: string, kind: string): boolean {
  const pattern = new RegExp(`^kind: *["']?${kind}\\b`, "m");
  return files.some(
    ([path, text]) => /\.ya?ml$/.test(path) && text.includes(group) && pattern.test(text),
  );
}

/** Matches a line, other than a comment, with a command that creates something in a cluster. */
const createsObjects =
  /^(?!\s*#).*\b(kubectl\s(.*\s)?(apply|create|label)|helm\s(.*\s)?(install|upgrade)|(cilium|flux) install)\b/;

const maxScripts = 6;

/** Points to the commands in scripts, task files and READMEs that mention a bootstrap. */
function describeScripts(files: Files): Note[] {
  const isNamed = (path: string) => /bootstrap/i.test(path);
  const scripts = files
    // The commands in a manifest run in the cluster, and a helmfile's hooks are evaluated.
    .filter(([path, text]) => !(/\.ya?ml$/.test(path) && /^(kind|releases):/m.test(text)))
    .filter(([path, text]) => isNamed(path) || isNamed(text))
    .toSorted(([a], [b]) => Number(isNamed(b)) - Number(isNamed(a)))
    .flatMap(([path, text]) => {
      const lines = text
        .split("\n")
        .flatMap((line, index) => (createsObjects.test(line.slice(0, 500)) ? index + 1 : []));
      return lines.length > 0 ? `${path}:${lines.join(",")}` : [];
    });
  if (scripts.length === 0) return [];
  const more = scripts.length > maxScripts ? [`and ${scripts.length - maxScripts} more`] : [];
  const advice =
    "these commands are not evaluated. Add anything that they create and that is missing from " +
    `the stack, such as CRDs from a URL or Secrets: ${docLink("guides/add-an-app.md")}`;
  const detail = [advice, ...scripts.slice(0, maxScripts), ...more].join("\n");
  return [{ path: "Bootstrap scripts", detail }];
}

const wantedFile = /(\.(ya?ml|sh|bash|just|mk|tf|toml)|(^|\/)(\.?justfile|makefile|readme\.md))$/i;

function readFiles(root: string): Files {
  const gitRoot = findGitRoot(root);
  return listFiles(gitRoot, "--cached", "--others", "--exclude-standard")
    .filter((file) => wantedFile.test(file) && !/(^|\/)(node_modules|\.github)\//.test(file))
    .flatMap((file) => {
      try {
        return [[relative(root, join(gitRoot, file)), readText(gitRoot, file)] as const];
      } catch (error) {
        if (!(error instanceof UnreadableError)) throw error;
        return [];
      }
    });
}
