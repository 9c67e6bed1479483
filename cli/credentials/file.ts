/** Writes a kubeconfig or talosconfig, without losing the credentials of another cluster. */
import { existsSync, readFileSync, realpathSync, statSync } from "node:fs";
import { delimiter, resolve } from "node:path";
import { parse, stringify } from "yaml";
import { z } from "zod";
import { assertKeptOutOfGit } from "../../lib/config/secrets/plaintext-files.ts";
import { UserError } from "../../lib/util/errors.ts";
import { writeAtomically } from "../../lib/util/files.ts";
import { assertNoCommittedLink } from "../../lib/util/git.ts";
import { parseYaml, valueAt } from "../../lib/util/yaml.ts";

/** The file format of kubectl, or that of talosctl. */
export type ClientConfigKind = "kubeconfig" | "talosconfig";

/** What to do with the file's present content. */
export interface WriteOptions {
  /** Keep the entries that have other names. */
  readonly merge?: boolean;
  /** Replace entries even if they are from another CA. */
  readonly force?: boolean;
}

interface Format<Config> {
  readonly schema: z.ZodType<Config>;
  /** Returns the CA of each entry, in base64. It is undefined if the entry does not embed one. */
  readonly entriesOf: (config: Config) => { name: string; ca: unknown }[];
  /** Adds a config for one cluster, and selects it. Settings such as a namespace are kept. */
  readonly merge: (existing: Config, added: Config) => Config;
}

const namedEntries = z.array(z.looseObject({ name: z.string() })).nullish();
const kubeconfigSchema = z.looseObject({
  kind: z.literal("Config"),
  clusters: namedEntries,
  users: namedEntries,
  contexts: namedEntries,
});
type Kubeconfig = z.output<typeof kubeconfigSchema>;

const kubeconfigFormat: Format<Kubeconfig> = {
  schema: kubeconfigSchema,
  entriesOf({ clusters, users, contexts }) {
    const caOf = (name: unknown) =>
      valueAt(
        clusters?.find((cluster) => cluster.name === name),
        "cluster",
        "certificate-authority-data",
      );
    const caOfContext = (entry: unknown) => caOf(valueAt(entry, "context", "cluster"));
    const contextsOf = (user: string) =>
      (contexts ?? []).filter((entry) => valueAt(entry, "context", "user") === user);
    return [
      ...(clusters ?? []).map(({ name }) => ({ name, ca: caOf(name) })),
      ...(contexts ?? []).map((entry) => ({ name: entry.name, ca: caOfContext(entry) })),
      ...(users ?? []).flatMap(({ name }) =>
        contextsOf(name).map((entry) => ({ name, ca: caOfContext(entry) })),
      ),
    ];
  },
  merge(existing, added) {
    const mergeList = (list: "clusters" | "users" | "contexts", field: string, kept: string[]) => {
      const entries = new Map(existing[list]?.map((entry) => [entry.name, entry]));
      for (const entry of added[list] ?? []) {
        const old = kept.map((key) => [key, valueAt(entries.get(entry.name), field, key)]);
        const content = { ...Object.fromEntries(old), ...(entry[field] as object) };
        entries.set(entry.name, { ...entry, [field]: content });
      }
      return [...entries.values()];
    };
    return {
      ...existing,
      ...added,
      clusters: mergeList("clusters", "cluster", ["proxy-url"]),
      users: mergeList("users", "user", []),
      contexts: mergeList("contexts", "context", ["namespace"]),
    };
  },
};

const talosconfigSchema = z.looseObject({
  contexts: z.record(z.string(), z.looseObject({})).nullable(),
  context: z.string().nullable(),
});

const talosconfigFormat: Format<z.output<typeof talosconfigSchema>> = {
  schema: talosconfigSchema,
  entriesOf: ({ contexts }) =>
    Object.entries(contexts ?? {}).map(([name, { ca }]) => ({ name, ca })),
  merge(existing, added) {
    const contexts = { ...existing.contexts };
    for (const [name, context] of Object.entries(added.contexts ?? {}))
      contexts[name] = { ...context, "proxy-url": contexts[name]?.["proxy-url"] };
    return { ...existing, ...added, contexts };
  },
};

/**
 * Writes a config for one cluster to a file with mode 0600. A symbolic link is followed, unless git
 * tracks it.
 *
 * @throws {UserError} If git could commit the file, if it is not of this kind, or if credentials
 *   from another CA would be lost. The file is then unchanged.
 */
export function writeClientConfig(
  kind: ClientConfigKind,
  file: string,
  text: string,
  options: WriteOptions,
): void {
  const format = (kind === "kubeconfig" ? kubeconfigFormat : talosconfigFormat) as Format<unknown>;
  try {
    assertNoCommittedLink(file);
    const stats = statSync(file, { throwIfNoEntry: false });
    if (stats && !stats.isFile())
      throw new UserError(`${file} is not a regular file. Credentials are never printed.`);
    assertKeptOutOfGit(".", file);

    const added = format.schema.parse(parse(text));
    const existing = stats && readConfig(kind, format, file);
    if (existing && !options.force) assertNothingLost(format, file, existing, added, options);
    if (kind === "kubeconfig" && !options.force)
      assertNothingHidden(file, existing as Kubeconfig | undefined, added);
    const config = existing && options.merge ? format.merge(existing, added) : added;
    // kubectl reads YAML 1.1, in which a name such as "no" needs quotes.
    const content = stringify(config, { version: "1.1", lineWidth: 0 });
    writeAtomically(stats ? realpathSync(file) : file, content, 0o600);
  } catch (error) {
    if (!(error instanceof Error && "syscall" in error)) throw error;
    throw new UserError(`Cannot write ${file}: ${error.message}`);
  }
}

/** Returns undefined for an empty file. */
function readConfig(kind: ClientConfigKind, { schema }: Format<unknown>, file: string): unknown {
  const content = parseYaml(file, readFileSync(file, "utf8"), { secret: true, kubernetes: true });
  if (content === undefined || schema.safeParse(content).success) return content;
  throw new UserError(`${file} is not a ${kind}. Move it, or name another file with --out.`);
}

/**
 * kubectl merges the files in `KUBECONFIG`, and takes each name from the first that has it. So a new
 * entry can redirect a context in another file, or be overridden by an entry there.
 *
 * @see https://kubernetes.io/docs/concepts/configuration/organize-cluster-access-kubeconfig/#merging-kubeconfig-files
 */
function assertNothingHidden(file: string, existing: Kubeconfig | undefined, added: unknown): void {
  const locate = (path: string) => (existsSync(path) ? realpathSync(path) : resolve(path));
  const listed = (process.env.KUBECONFIG ?? "").split(delimiter).filter(Boolean);
  const others = listed.filter((path) => locate(path) !== locate(file));
  if (others.length === listed.length) return;

  const configs = others
    .filter((path) => statSync(path, { throwIfNoEntry: false })?.isFile())
    .map((path) => {
      const content = parseYaml(path, readFileSync(path, "utf8"), {
        secret: true,
        kubernetes: true,
      });
      return kubeconfigSchema.partial().safeParse(content).data;
    });
  if (configs.length === 0) return;
  // A context may name a cluster or a user from any of the files.
  const joined = (list: "clusters" | "users" | "contexts") =>
    [...configs, existing].flatMap((config) => config?.[list] ?? []);
  const all = {
    clusters: joined("clusters"),
    users: joined("users"),
    contexts: joined("contexts"),
  };
  const where = `KUBECONFIG (${others.join(", ")})`;
  assertNothingLost(kubeconfigFormat as Format<unknown>, where, all, added, { merge: true });
}

function assertNothingLost(
  { entriesOf }: Format<unknown>,
  file: string,
  existing: unknown,
  added: unknown,
  { merge }: WriteOptions,
): void {
  const ours = entriesOf(added);
  // An entry may trust several CAs.
  const pemOf = (ca: unknown) => Buffer.from(String(ca), "base64").toString().trim();
  const lost = entriesOf(existing)
    .filter(({ name }) => !merge || ours.some((entry) => entry.name === name))
    .filter(({ ca }) => !pemOf(ca).includes(pemOf(ours[0]?.ca)));
  if (lost.length === 0) return;
  const names = [...new Set(lost.map(({ name }) => name))].join(", ");
  throw new UserError(
    `${file} has credentials from another CA, which would be lost: ${names}.\n` +
      `${merge ? "Rename them" : "Add --merge to keep other names"}, or name another file with ` +
      "--out. To replace them, as after a CA rotation, add --force.",
  );
}
