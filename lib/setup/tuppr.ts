/** Finds the tuppr objects in the project's repository, and proposes their health checks. */

import { relative } from "node:path";
import { kindOf } from "../config/apps/documents.ts";
import { Repository } from "../config/apps/flux/repository.ts";
import { compileCheck, type HealthCheck, healthCheckSchema } from "../config/health-checks.ts";
import { type Problem, parseWith } from "../util/config-error.ts";
import { UserError } from "../util/errors.ts";
import { docLink } from "../util/paths.ts";
import { pluralize } from "../util/strings.ts";
import { valueAt } from "../util/values.ts";

/** What the user has to do about an upgrade object of tuppr. */
export const tupprAdvice =
  "tuppr upgrades this cluster too. Decide whether tuppr or phoebe does the upgrades from now on: " +
  docLink("guides/migrate.md#from-tuppr");

/** Returns tuppr's upgrade objects. Those in a folder with the cluster's name exclude the others. */
function findUpgrades(root: string, clusterName: string) {
  const repository = new Repository(root);
  const all = repository
    .search("tuppr.home-operations.com/")
    .filter((document) => /^(Talos|Kubernetes)Upgrade$/.test(kindOf(document) ?? ""));
  const own = all.filter(({ path }) =>
    relative(repository.gitRoot, path).split("/").includes(clusterName),
  );
  return own.length > 0 ? own : all;
}

/** Returns a note that names the repository's files with upgrade objects of tuppr, if any. */
export function findTupprFiles(root: string, clusterName: string): Problem[] {
  const files = new Set(findUpgrades(root, clusterName).map(({ path }) => relative(root, path)));
  return files.size > 0 ? [{ path: [...files].join(", "), detail: tupprAdvice }] : [];
}

/**
 * Reads the checks of all `TalosUpgrade` and `KubernetesUpgrade` objects, without duplicates. Those
 * that phoebe cannot run are left out, with a note.
 *
 * @param clusterName - If some of the files are in a folder of this name, only they are read.
 */
export async function proposeHealthChecks(
  root: string,
  clusterName: string,
): Promise<{ healthChecks: HealthCheck[]; notes: Problem[] }> {
  const checks = new Map<string, HealthCheck>();
  const files = new Set<string>();
  const notes: Problem[] = [];
  for (const { path, content } of findUpgrades(root, clusterName)) {
    const file = relative(root, path);
    for (const entry of [valueAt(content, "spec", "healthChecks") ?? []].flat()) {
      try {
        const check = await parseCheck(entry);
        checks.set(JSON.stringify(check), check);
        files.add(file);
      } catch (error) {
        if (!(error instanceof UserError)) throw error;
        const reason = error.message.replace(/\s+/g, " ");
        notes.push({ path: file, detail: `a health check was left out: ${reason}` });
      }
    }
  }

  const detail =
    `has ${pluralize(checks.size, "check")} from tuppr's ${[...files].join(", ")}. ` +
    `Review them: ${docLink("guides/health-checks.md")}`;
  if (checks.size > 0) notes.unshift({ path: "phoebe:healthChecks", detail });
  return { healthChecks: [...checks.values()], notes };
}

async function parseCheck(entry: unknown): Promise<HealthCheck> {
  if (JSON.stringify(entry).includes("${")) throw new UserError("it uses a variable of Flux");
  const check = parseWith(healthCheckSchema, entry, "health check");
  await compileCheck(check);
  return check;
}
