/** Finds the code that a project runs. A user's project has its own phoebe and Pulumi SDKs. */
import { existsSync } from "node:fs";
import { createRequire } from "node:module";
import { join } from "node:path";
import { UserError } from "../lib/util/errors.ts";
import { projectRoot } from "../lib/util/paths.ts";

const requireInProject = createRequire(join(projectRoot, "package.json"));
const requireInRepository = createRequire(import.meta.url);

/** Whether the project is phoebe's own repository, or a copy of it. */
const hasSources = existsSync(join(projectRoot, "lib/steps/main.ts"));

/**
 * Returns the path of the module that the project's program imports as `phoebe`, or of the script
 * of the project's `phoebe` command.
 *
 * @throws {UserError} If the project has not installed phoebe.
 */
export function phoebeOfProject(part: "components" | "command"): string {
  if (hasSources)
    return join(projectRoot, part === "command" ? "cli/main.ts" : "components/index.ts");
  try {
    if (part === "components") return requireInProject.resolve("phoebe");
    return join(requireInProject.resolve("phoebe/package.json"), "../cli/phoebe.mjs");
  } catch {
    throw new UserError(`phoebe is not installed in ${projectRoot}. Run npm ci there.`);
  }
}

/** Loads a CommonJS module from the project's packages, or else from this repository's. */
export function requirePackage(name: string) {
  return requireInRepository(
    requireInRepository.resolve(name, { paths: [projectRoot, import.meta.dirname] }),
  );
}
