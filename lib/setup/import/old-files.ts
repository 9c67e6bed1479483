/** Finds the files from which another tool has generated an imported cluster's machine configs. */
import { existsSync, globSync } from "node:fs";
import { basename, dirname, join, relative, resolve } from "node:path";
import { findGitRoot, isInside, listFiles } from "../../util/git.ts";
import { readOptionalText } from "../../util/reader.ts";

/** The main files of talhelper and TOPF. */
const mainFile = /^(talconfig|topf)\.ya?ml$/;

/** What those tools, and most scripts around talosctl, keep beside the main file. */
const companions = ["patches", "talenv{,.sops}.{yaml,yml}", "schematic.{yaml,yml}"];

/**
 * Returns the files and folders that phoebe does not read, so that an edit there has no effect. The
 * paths are relative to the project, and those of folders end in "/".
 *
 * @param used - The paths that the project's stacks name.
 */
export function findOldFiles(root: string, clusterName: string, used: readonly string[]): string[] {
  const mainFiles = findMainFiles(root, clusterName);
  const beside = [root, ...mainFiles.map(dirname)].flatMap((cwd) =>
    globSync(companions, { cwd }).map((name) => join(cwd, name)),
  );
  const isUsed = (path: string) => used.some((other) => isInside(path, resolve(root, other)));
  return [...new Set([...mainFiles, ...beside.sort(), ...mainFiles.flatMap(patchesNamedBy)])]
    .filter((path) => !isUsed(path))
    .map((path) => `${relative(root, path)}${basename(path).includes(".") ? "" : "/"}`);
}

/** Returns the main files in the project's folder, and those elsewhere that name this cluster. */
function findMainFiles(root: string, clusterName: string): string[] {
  const gitRoot = findGitRoot(root);
  const namesCluster = (path: string) =>
    /^clusterName: *["']?([^\s"']+)/m.exec(readOptionalText(gitRoot, path) ?? "")?.[1] ===
    clusterName;
  const elsewhere = listFiles(gitRoot, "--cached", "--others", "--exclude-standard")
    .filter((path) => mainFile.test(basename(path)) && namesCluster(path))
    .map((path) => join(gitRoot, path));
  const here = globSync("*", { cwd: root }).filter((name) => mainFile.test(name));
  return [...here.map((name) => join(root, name)), ...elsewhere];
}

/** Returns the files and top folders, beside a `talconfig.yaml`, of its patches: `"@./a/b.yaml"`. */
function patchesNamedBy(path: string): string[] {
  const folder = dirname(path);
  const text = readOptionalText(folder, basename(path)) ?? "";
  return [...text.matchAll(/["']@(?:\.\/)?(\w[\w.-]*)/g)]
    .map(([, name = ""]) => join(folder, name))
    .filter((patch) => existsSync(patch));
}
