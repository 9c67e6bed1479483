/** TypeScript's own API, for the reference of the exports and the check of the guides' examples. */
import { join } from "node:path";
import { createFileSystemLayer } from "@typescript/native/fs";
import { API, type Project } from "@typescript/native/sync";
import { packageRoot } from "../lib/util/paths.ts";

/** The source of what `import … from "phoebe"` gives a user. */
export const packageEntry = join(packageRoot, "components/index.ts");

/**
 * Loads files with the repository's compiler options, and stops the compiler afterwards.
 *
 * @param files - Texts by their absolute path. They exist only in memory.
 */
export function withProject<T>(files: Record<string, string>, use: (project: Project) => T): T {
  const configFile = join(packageRoot, "tsconfig.memory.json");
  const config = {
    extends: "./tsconfig.json",
    // An example may create a resource without using it.
    compilerOptions: { paths: { phoebe: [packageEntry] }, noUnusedLocals: false },
    files: [packageEntry, ...Object.keys(files)],
    include: [],
  };
  const entries = Object.entries({ ...files, [configFile]: JSON.stringify(config) });

  const api = new API({ cwd: packageRoot });
  try {
    const project = api
      .createSnapshot({ openProjects: [configFile], fileSystem: createFileSystemLayer(entries) })
      .getConfiguredProject(configFile);
    if (!project) throw new Error("TypeScript did not load the project.");
    return use(project);
  } finally {
    api.close();
  }
}
