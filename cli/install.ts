/** Adds phoebe to the project that `phoebe init`, `phoebe import` or `npm run setup` prepares. */
import { join, relative } from "node:path";
import { hasPhoebe, installPhoebe } from "../lib/setup/install.ts";
import { findInstalledPackage } from "../lib/util/paths.ts";

/** Installs or updates phoebe. Returns the command that puts it on the PATH, in the project. */
export async function install(root: string): Promise<string> {
  console.error(`Installing phoebe in ${root}`);
  const tarball = await installPhoebe(root);
  if (tarball) console.log(`Wrote ${tarball}. Commit it with the other files.`);
  const installed = findInstalledPackage(root) ?? join(root, "node_modules/phoebe");
  return `export PATH="$PWD/${relative(root, join(installed, "../.bin"))}:$PATH"`;
}

/**
 * Installs phoebe unless the project has it. Adding a stack must not change the version that
 * manages the other stacks.
 *
 * @returns The commands that the user has to run before using the project.
 */
export const installIfMissing = async (root: string): Promise<string[]> =>
  hasPhoebe(root) ? [] : [await install(root)];
