/** Carries the health checks and maintenance windows of tuppr over into an imported stack. */

import { basename, dirname, join, relative } from "node:path";
import type { TupprUpgrade } from "../clients/kubernetes/tuppr.ts";
import { kindOf } from "../config/apps/documents.ts";
import { Repository } from "../config/apps/flux/repository.ts";
import { compileCheck, type HealthCheck, healthCheckSchema } from "../config/health-checks.ts";
import { windowSchema } from "../config/maintenance.ts";
import type { Settings } from "../config/settings.ts";
import { type Problem, parseWith } from "../util/config-error.ts";
import { UserError } from "../util/errors.ts";
import { isInside } from "../util/git.ts";
import { oneLine } from "../util/lines.ts";
import { docLink } from "../util/paths.ts";
import { pluralize } from "../util/strings.ts";
import { isMapping, stringsIn, valueAt } from "../util/values.ts";

/** What the user has to do about an upgrade object of tuppr. */
export const tupprAdvice =
  "tuppr upgrades this cluster too. Decide whether tuppr or phoebe does the upgrades from now on: " +
  docLink("guides/migrate.md#from-tuppr");

/** For example `TalosUpgrade cluster`. */
export const nameOfUpgrade = ({ kind, metadata }: TupprUpgrade) =>
  oneLine(`${kind} ${metadata.name}`);

/** The `spec` of an upgrade object. `path` is its file, or the name of the live object. */
interface Upgrade {
  readonly path: string;
  readonly spec: unknown;
  /** Whether it is in a kustomize base, which the cluster's own files patch. */
  readonly isBase?: boolean;
}

/**
 * Returns the upgrade objects in the repository. If some are in a folder with the cluster's name,
 * only those count, and those that the folder's kustomizations include.
 */
function findUpgrades(root: string, clusterName: string): Upgrade[] {
  const repository = new Repository(root);
  const isOwn = (path: string) =>
    relative(repository.gitRoot, path).split("/").includes(clusterName);
  const all = repository
    .search("tuppr.home-operations.com/")
    .filter((document) => /^(Talos|Kubernetes)Upgrade$/.test(kindOf(document) ?? ""));
  const hasOwn = all.some(({ path }) => isOwn(path));
  const included = hasOwn ? listIncluded(repository, isOwn) : [];
  return all
    .filter(({ path }) => !hasOwn || isOwn(path) || included.some((each) => isInside(each, path)))
    .map(({ path, content }) => ({
      path: relative(root, path),
      spec: valueAt(content, "spec"),
      isBase: !isOwn(path),
    }));
}

/** Lists the files and folders that some kustomizations include, directly or through others. */
function listIncluded(repository: Repository, isStart: (path: string) => boolean): string[] {
  const kustomizations = repository
    .search(/resources|bases|components/)
    .filter(({ path }) => /^kustomization\.ya?ml$/.test(basename(path)));
  const entriesOf = (folder: string) =>
    kustomizations
      .filter(({ path }) => dirname(path) === folder)
      .flatMap(({ content }) =>
        stringsIn(["resources", "bases", "components"].map((key) => valueAt(content, key))),
      )
      .map((entry) => join(folder, entry, "."));
  const found = new Set(kustomizations.map(({ path }) => dirname(path)).filter(isStart));
  // A Set also iterates over the entries that are added meanwhile.
  for (const folder of found) for (const entry of entriesOf(folder)) found.add(entry);
  return [...found];
}

/** Returns a note that names the repository's files with upgrade objects of tuppr, if any. */
export function findTupprFiles(root: string, clusterName: string): Problem[] {
  const files = new Set(findUpgrades(root, clusterName).map(({ path }) => path));
  return files.size > 0 ? [{ path: [...files].join(", "), detail: tupprAdvice }] : [];
}

/**
 * Returns the settings that replace tuppr's, and notes on everything that is left behind.
 *
 * @param live - The objects in the cluster. If it has none, the repository's files are read.
 */
export async function importTuppr(
  root: string,
  clusterName: string,
  live: readonly TupprUpgrade[] = [],
): Promise<{ settings: Settings; notes: Problem[] }> {
  const upgrades: Upgrade[] =
    live.length > 0
      ? live.map((each) => ({ path: nameOfUpgrade(each), spec: each.spec }))
      : findUpgrades(root, clusterName);
  // An overlay's windows replace those of its base. One check too many does no harm.
  const own = upgrades.filter(({ isBase, spec }) => !isBase && valueAt(spec, "maintenance"));
  const checks = await collect(upgrades, ["healthChecks"], "health check", parseCheck);
  const windows = await collect(
    own.length > 0 ? own : upgrades,
    ["maintenance", "windows"],
    "window",
    (entry) => parseWith(windowSchema, withoutUnknown(entry, windowSchema), "window"),
  );
  return {
    settings: {
      ...(checks.values.length > 0 && { healthChecks: checks.values }),
      ...(windows.values.length > 0 && { maintenance: { windows: windows.values } }),
    },
    notes: [...checks.notes, ...windows.notes, ...upgrades.flatMap(noteOtherFields)],
  };
}

const guides: Record<string, string> = {
  healthChecks: "guides/health-checks.md",
  maintenance: "guides/work-as-a-team.md#maintenance-windows",
};

/** Reads a list of all objects, without duplicates. An invalid entry is left out, with a note. */
async function collect<T>(
  upgrades: readonly Upgrade[],
  [setting = "", ...keys]: readonly string[],
  noun: string,
  parse: (entry: unknown) => T | Promise<T>,
): Promise<{ values: T[]; notes: Problem[] }> {
  const values = new Map<string, T>();
  const sources = new Set<string>();
  const notes: Problem[] = [];
  const entries = upgrades.flatMap(({ path, spec }) =>
    [valueAt(spec, setting, ...keys) ?? []].flat().map((entry) => ({ path, entry })),
  );
  for (const { path, entry } of entries) {
    try {
      if (JSON.stringify(entry).includes("${")) throw new UserError("it uses a variable of Flux");
      const value = await parse(entry);
      values.set(JSON.stringify(value), value);
      sources.add(path);
    } catch (error) {
      if (!(error instanceof UserError)) throw error;
      const reason = error.message.replace(/\s+/g, " ");
      notes.push({ path, detail: `a ${noun} was left out: ${reason}` });
    }
  }
  const detail =
    `has ${pluralize(values.size, noun)} from tuppr's ${[...sources].join(", ")}. ` +
    `Review them: ${docLink(guides[setting] ?? "")}`;
  if (values.size > 0) notes.unshift({ path: `phoebe:${setting}`, detail });
  return { values: [...values.values()], notes };
}

/** A schema of a mapping. */
type Shaped = { readonly shape: object };

const unknownKeysOf = (entry: unknown, { shape }: Shaped) =>
  Object.keys(isMapping(entry) ? entry : {}).filter((key) => !Object.hasOwn(shape, key));

/** Leaves out the keys that only tuppr knows, such as those about its hooks. A note lists them. */
function withoutUnknown(entry: unknown, schema: Shaped): unknown {
  if (!isMapping(entry)) return entry;
  const unknown = unknownKeysOf(entry, schema);
  return Object.fromEntries(Object.entries(entry).filter(([key]) => !unknown.includes(key)));
}

async function parseCheck(entry: unknown): Promise<HealthCheck> {
  const check = parseWith(
    healthCheckSchema,
    withoutUnknown(entry, healthCheckSchema),
    "health check",
  );
  await compileCheck(check);
  return check;
}

/** The import takes the versions from the nodes. */
const importedFields = /^(healthChecks|maintenance\.windows|(talos|kubernetes)\.version)$/;

function noteOtherFields({ path, spec }: Upgrade): Problem[] {
  const inList = (schema: Shaped, ...keys: string[]) =>
    [valueAt(spec, ...keys)]
      .flat()
      .flatMap((entry, index) =>
        unknownKeysOf(entry, schema).map((key) => `${keys.join(".")}[${index}].${key}`),
      );
  const fields = Object.entries(isMapping(spec) ? spec : {})
    .flatMap(([key, value]) =>
      isMapping(value) ? Object.keys(value).map((name) => `${key}.${name}`) : key,
    )
    .filter((field) => !importedFields.test(field))
    .concat(inList(healthCheckSchema, "healthChecks"))
    .concat(inList(windowSchema, "maintenance", "windows"))
    .map((field) => oneLine(`spec.${field}`));
  return fields.length > 0 ? [{ path, detail: `not imported: ${fields.join(", ")}` }] : [];
}
