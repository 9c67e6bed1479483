/** Locates the user's project, phoebe's own files and the cache. */
import { existsSync, globSync } from "node:fs";
import { homedir } from "node:os";
import { dirname, join, relative, resolve } from "node:path";

/** Whether this is a checkout of phoebe's repository, as opposed to the compiled npm package. */
export const isSourceCheckout = import.meta.filename.endsWith(".ts");

/** phoebe's own files: the repository, or the package's `dist/`, which has the same layout. */
export const packageRoot = resolve(import.meta.dirname, "../..");

/**
 * Returns the absolute path of one of phoebe's modules, to be run by `node`.
 *
 * @param source - Its path in the repository, such as `cli/main.ts`. The package is bundled, and
 *   has only the entry points that scripts/package-files.ts lists.
 */
export function packageScript(source: string): string {
  return join(packageRoot, isSourceCheckout ? source : source.replace(/\.ts$/, ".js"));
}

/**
 * Returns the nearest folder at or above `start` that has a `Pulumi.yaml`, without leaving the npm
 * package or git repository. If there is none it returns `start`, where a new project would go.
 */
export function findProjectRoot(start: string): string {
  for (let folder = start; ; folder = dirname(folder)) {
    const has = (name: string) => existsSync(join(folder, name));
    if (has("Pulumi.yaml")) return folder;
    if (has("package.json") || has(".git") || folder === dirname(folder)) return start;
  }
}

/** The folder of the user's `Pulumi.yaml`. Paths in a stack file are relative to it. */
export const projectRoot = findProjectRoot(process.cwd());

/**
 * Returns a project's `node_modules/phoebe`, which in an npm workspace is above the project. Use it
 * for paths that are written down. The running code may be in npm's cache, or in a folder whose name
 * includes the version.
 */
export function findInstalledPackage(root: string): string | undefined {
  const path = join(root, "node_modules/phoebe");
  if (existsSync(path)) return path;
  return root === dirname(root) ? undefined : findInstalledPackage(dirname(root));
}

/** Says what to do in a folder without stacks. Outside a project, the folder is probably wrong. */
export function adviceWithoutStack(root: string): string {
  const create = "with phoebe init or phoebe import.";
  if (existsSync(join(root, "Pulumi.yaml"))) return `Create a stack ${create}`;
  const nearby = globSync(["*/Pulumi.yaml", "*/*/Pulumi.yaml"], { cwd: root })
    .filter((file) => !file.startsWith("node_modules/"))
    .map((file) => `${dirname(file)}/`);
  const where = nearby.length > 0 ? `: ${nearby.sort().join(" or ")}` : "";
  return `Run this in the folder that has Pulumi.yaml${where}\nOr create a stack here ${create}`;
}

/** Returns phoebe's folder in the user's cache directory, which all projects share. */
export function userCacheDir(): string {
  return join(process.env.XDG_CACHE_HOME || join(homedir(), ".cache"), "phoebe");
}

/**
 * Returns where the user finds a page of the documentation, relative to the project. For an
 * installed package that is usually in `node_modules/phoebe/docs`. Unlike a website, that matches
 * the user's version and works offline.
 *
 * @param page - A path below `docs/`, optionally with an anchor. Pass a string literal, so that
 *   the documentation's tests can check it.
 */
export function docLink(page: string): string {
  const running = isSourceCheckout ? projectRoot : dirname(packageRoot);
  const docs = join(findInstalledPackage(projectRoot) ?? running, "docs");
  return `${relative(projectRoot, docs)}/${page}`;
}
