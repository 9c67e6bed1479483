/** Warns of edits that would work with talhelper or TOPF, and that have no effect in a stack. */
import { globSync } from "node:fs";
import { basename, dirname, join, relative } from "node:path";
import { anywhere } from "../machine-config/settings.ts";
import type { Problem } from "../util/config-error.ts";
import { UserError } from "../util/errors.ts";
import { UnreadableError } from "../util/files.ts";
import { findGitRoot, listFiles } from "../util/git.ts";
import { docLink } from "../util/paths.ts";
import { readOptionalText } from "../util/reader.ts";
import { isOlder, versionPattern } from "../util/versions.ts";
import { scalarsIn } from "../util/yaml-scalars.ts";
import { shortName } from "./machines/patch-checks.ts";
import type { Cluster } from "./schema.ts";
import { fileField, locationOf, replaceEmbeddedReferences } from "./secrets/references.ts";

/** The main files of talhelper and TOPF, and the templates from which some users generate them. */
export const mainFiles = ["talconfig.yaml", "talconfig.yml", "topf.yaml", "topf.yml"].flatMap(
  (name) => ["", ".j2", ".tpl", ".tmpl", ".optpl"].map((suffix) => name + suffix),
);

/** Returns a top-level value without parsing the text, which may be a template or encrypted. */
export const findTopLevelValue = (text: string, key: string) =>
  new RegExp(String.raw`^${key}: *["']?([^\s"']+)`, "m").exec(text)?.[1];

/** Returns a top-level value of a file. Undefined if the file cannot be read. */
function readKey(root: string, path: string, key: string): string | undefined {
  try {
    return findTopLevelValue(readOptionalText(root, path) ?? "", key);
  } catch (error) {
    if (!(error instanceof UnreadableError)) throw error;
    return undefined;
  }
}

/**
 * Returns the absolute paths of a cluster's `talconfig.yaml` or `topf.yaml`: those that name the
 * cluster. If a file's name for its cluster is a variable or encrypted, the file counts if it is in
 * the project's folder, or is the only one in the repository. Templates count only if no other file
 * does.
 *
 * @param among - Which files to search outside the project's folder. Ignored files take longer.
 */
export function findMainFiles(
  root: string,
  clusterName: string,
  among: "unignored" | "all" = "unignored",
): string[] {
  const gitRoot = findGitRoot(root);
  const here = globSync(mainFiles, { cwd: root }).map((name) => join(root, name));
  const patterns = mainFiles.map((name) => `:(glob)**/${name}`);
  const exclusion = among === "all" ? "--exclude=node_modules" : "--exclude-standard";
  const all = listFiles(gitRoot, "--cached", "--others", exclusion, "--", ...patterns);
  const found = [...new Set([...here, ...all.map((path) => join(gitRoot, path))])];
  const isOfCluster = (path: string, _: number, alike: readonly string[]) => {
    const name = readKey(root, path, "clusterName") ?? "";
    if (!/^[\w.-]+$/.test(name)) return here.includes(path) || alike.length === 1;
    return name === clusterName || toClusterName(name) === clusterName;
  };
  const plain = found.filter((path) => /\.ya?ml$/.test(path)).filter(isOfCluster);
  return plain.length > 0 ? plain : found.filter(isOfCluster);
}

/** Returns a cluster's name as a stack file allows it, such as `home` for `Home.lan`. */
export const toClusterName = (name: string) => shortName(name).replace(/[^a-z0-9]+/g, "-");

/**
 * Warns of a version that was raised in the previous tool's files, as Renovate keeps doing. This
 * searches the whole repository, so it is not part of loading a stack.
 */
export function previousToolWarnings(
  root: string,
  stackFile: string,
  cluster: Pick<Cluster, "clusterName" | "talosVersion" | "kubernetesVersion">,
): string[] {
  let found: string[];
  try {
    found = findMainFiles(root, cluster.clusterName);
  } catch (error) {
    // A warning is not worth a failed run, as in a repository that another user owns.
    if (!(error instanceof UserError)) throw error;
    return [];
  }
  const files = found.flatMap((path) => [path, join(dirname(path), "talenv.yaml")]);
  return [...new Set(files)].flatMap((path) =>
    (["talosVersion", "kubernetesVersion"] as const).flatMap((key) => {
      const version = (readKey(root, path, key) ?? "").replace(/^v?/, "v");
      if (!versionPattern.test(version) || !isOlder(cluster[key], version)) return [];
      const detail =
        `has ${key} ${version}, but phoebe does not read this file, and the stack has ` +
        `${cluster[key]}. To upgrade, set phoebe:${key} in ${basename(stackFile)}`;
      return `${relative(root, path)}: ${detail}`;
    }),
  );
}

/** Matches a variable of talhelper, `${NAME}`, or of a template: `{{ .Data.x }}`, `{{ ENV.X }}`. */
const variable = /\$\{\w+[^}]*\}|\{\{-? *[.\w][^}]*\}\}/;

/** Warns of variables in a patch. Those in files, manifests, pods and udev rules are left alone. */
export function variableWarnings(file: string, text: string): Problem[] {
  if (!variable.test(text)) return [];
  return scalarsIn(text).flatMap((scalar) => {
    // An embedded reference is no variable. It is either resolved, or refused with its own error.
    const [found] = variable.exec(replaceEmbeddedReferences(scalar.value, () => "")) ?? [];
    if (!found || fileField.test(scalar.path) || anywhere.hasOwnVariables.test(scalar.path))
      return [];
    const detail =
      `phoebe substitutes no variables, so the node gets the text ${found}. Write the value ` +
      `there, or for a secret, a reference: see ${docLink("guides/secrets.md")}`;
    return { path: locationOf(file, scalar), detail };
  });
}

/** Warns of variables in the schematics. An embedded config may have scripts, and is left alone. */
export function schematicVariableWarnings(root: string, { nodes, schematic }: Cluster): Problem[] {
  const files = new Set(nodes.flatMap((node) => node.schematic ?? schematic ?? []));
  return [...files].flatMap((file) =>
    scalarsIn(readOptionalText(root, file) ?? "").flatMap((scalar) => {
      const [found] = variable.exec(scalar.value) ?? [];
      // Talos itself fills in variables such as ${uuid} in the URL of talos.config.
      const isExempt =
        scalar.value.startsWith("talos.config=") || scalar.path.includes("embeddedMachine");
      if (!found || isExempt) return [];
      const detail =
        `phoebe substitutes no variables, so the image gets the text ${found}. ` +
        "Write the value there";
      return { path: locationOf(file, scalar), detail };
    }),
  );
}
