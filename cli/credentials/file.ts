/** Writes a kubeconfig or talosconfig, without losing credentials that the file already has. */

import { existsSync, realpathSync, statSync } from "node:fs";
import { delimiter, resolve } from "node:path";
import { parse, stringify } from "yaml";
import { z } from "zod";
import { assertKeptOutOfGit } from "../../lib/config/secrets/plaintext-files.ts";
import { UserError } from "../../lib/util/errors.ts";
import { readArgument, writeAtomically } from "../../lib/util/files.ts";
import { assertNoCommittedLink } from "../../lib/util/git.ts";
import { valueAt } from "../../lib/util/values.ts";
import { parseYaml } from "../../lib/util/yaml.ts";
import { type Client, type Entry, findLonger, findLoss } from "./replacement.ts";

/** The file format of kubectl, or that of talosctl. */
export type ClientConfigKind = "kubeconfig" | "talosconfig";

/** What to do with the file's present content. */
export interface WriteOptions {
  /** Keep the entries that have other names. */
  readonly merge?: boolean;
  /** Replace entries whatever they hold. */
  readonly force?: boolean;
  /** The lifetime that the user chose, in milliseconds. A longer certificate is then replaced. */
  readonly ttl?: number;
}

interface Format<Config> {
  readonly schema: z.ZodType<Config>;
  /** Lists the named entries, starting with the contexts. */
  readonly entriesOf: (config: Config) => Entry[];
  /** Replaces the client certificate in a config for one cluster. */
  readonly withClient: (config: Config, client: Client) => Config;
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

/** Returns how a kubeconfig's user logs in, or undefined if the user is empty. */
function clientOf(user: unknown): Entry["client"] {
  const fields = (user ?? {}) as Record<string, unknown>;
  const { "client-certificate-data": crt, "client-key-data": key, extensions, ...others } = fields;
  if (Object.values(others).some(Boolean)) return "other";
  return crt ? { crt: String(crt), key: String(key) } : undefined;
}

const kubeconfigFormat: Format<Kubeconfig> = {
  schema: kubeconfigSchema,
  entriesOf({ clusters, users, contexts }) {
    const named = (list: Kubeconfig["users"], name: unknown) =>
      list?.find((entry) => entry.name === name);
    const caOf = (cluster: unknown) =>
      String(valueAt(cluster, "cluster", "certificate-authority-data") ?? "");
    return [
      ...(contexts ?? []).map(({ name, context }) => {
        const cluster = named(clusters, valueAt(context, "cluster"));
        const user = named(users, valueAt(context, "user"));
        return { name, ca: cluster && caOf(cluster), client: clientOf(user?.user) };
      }),
      ...(clusters ?? []).map((cluster) => ({ name: cluster.name, ca: caOf(cluster) })),
      ...(users ?? []).map(({ name, user }) => ({ name, client: clientOf(user) })),
    ];
  },
  withClient(config, { crt, key }) {
    const user = { "client-certificate-data": crt, "client-key-data": key };
    return { ...config, users: config.users?.map(({ name }) => ({ name, user })) };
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
    Object.entries(contexts ?? {}).map(([name, { ca, crt, key, auth }]) => ({
      name,
      ca: String(ca ?? ""),
      client: auth ? "other" : { crt: String(crt), key: String(key) },
    })),
  withClient(config, client) {
    const contexts = Object.entries(config.contexts ?? {});
    const changed = contexts.map(([name, context]) => [name, { ...context, ...client }]);
    return { ...config, contexts: Object.fromEntries(changed) };
  },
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
 * @returns The present certificate, if it expires later than the config's and was kept instead.
 * @throws {UserError} If git could commit the file, if it is not of this kind, or if other
 *   credentials would be lost. The file is then unchanged.
 */
export function writeClientConfig(
  kind: ClientConfigKind,
  file: string,
  text: string,
  options: WriteOptions,
): Client | undefined {
  const format = (kind === "kubeconfig" ? kubeconfigFormat : talosconfigFormat) as Format<unknown>;
  try {
    assertNoCommittedLink(file);
    const stats = statSync(file, { throwIfNoEntry: false });
    if (stats && !stats.isFile())
      throw new UserError(`${file} is not a regular file. Credentials are never printed.`);
    assertKeptOutOfGit(".", file);

    const issued = format.schema.parse(parse(text));
    const existing = stats && readConfig(kind, format, file);
    const longer = options.force
      ? undefined
      : checkReplaced(format, file, existing, issued, options);
    const kept = options.ttl === undefined ? longer : undefined;
    const added = kept ? format.withClient(issued, kept) : issued;
    const config = existing && options.merge ? format.merge(existing, added) : added;
    // kubectl reads YAML 1.1, in which a name such as "no" needs quotes.
    const content = stringify(config, { version: "1.1", lineWidth: 0 });
    writeAtomically(stats ? realpathSync(file) : file, content, 0o600);
    return kept;
  } catch (error) {
    if (!(error instanceof Error && "syscall" in error)) throw error;
    throw new UserError(`Cannot write ${file}: ${error.message}`);
  }
}

/** Returns undefined for an empty file. */
function readConfig(kind: ClientConfigKind, { schema }: Format<unknown>, file: string): unknown {
  // A talosconfig has only strings.
  const dialect = kind === "kubeconfig" ? { kubernetes: true } : { asText: true };
  const content = parseYaml(file, readArgument(file), { secret: true, ...dialect });
  if (content === undefined || schema.safeParse(content).success) return content;
  throw new UserError(`${file} is not a ${kind}. Move it, or specify another file with --out.`);
}

/**
 * Checks the entries that a new config would replace or hide.
 *
 * @returns The certificate among them that expires last, if it outlives the new certificate.
 * @throws {UserError} If the new config is no substitute for one of the entries.
 */
function checkReplaced(
  format: Format<unknown>,
  file: string,
  existing: unknown,
  issued: unknown,
  { merge }: WriteOptions,
): Client | undefined {
  const ours = format.entriesOf(issued);
  const context = ours[0] as { readonly ca: string; readonly client: Client };
  const credentials = { ca: context.ca, ...context.client };

  const replacedIn = (where: string, config: unknown, keepsOtherNames?: boolean) => {
    const hasOurName = ({ name }: Entry) => ours.some((entry) => entry.name === name);
    const replaced = format
      .entriesOf(config ?? {})
      .filter((entry) => !keepsOtherNames || hasOurName(entry));
    const lost = replaced.flatMap((entry) => {
      const loss = findLoss(entry, credentials);
      return loss ? { entry, line: `  ${entry.name}: ${loss}` } : [];
    });
    if (lost.length === 0) return replaced;
    const toKeep = [
      ...(lost.some(({ entry }) => hasOurName(entry)) ? ["rename them"] : []),
      ...(keepsOtherNames ? [] : ["add --merge"]),
    ].join(" and ");
    throw new UserError(
      [
        `Nothing was written, because ${where} has credentials that would be lost:`,
        ...new Set(lost.map(({ line }) => line)),
        `To keep them, ${toKeep}, or specify another file with --out.`,
        "To replace them, as after a CA rotation, add --force.",
      ].join("\n"),
    );
  };

  const replaced = replacedIn(file, existing, merge);
  const listed = format === kubeconfigFormat && joinListedFiles(file, existing as Kubeconfig);
  const hidden = listed ? replacedIn(`KUBECONFIG (${listed.others})`, listed.config, true) : [];
  return findLonger([...replaced, ...hidden], credentials);
}

/**
 * Joins the files in `KUBECONFIG`, if the variable lists this file and others. kubectl takes each
 * name from the first file that has the name. So a new entry can redirect a context in another
 * file, or be overridden by an entry there.
 *
 * @see https://kubernetes.io/docs/concepts/configuration/organize-cluster-access-kubeconfig/#merging-kubeconfig-files
 */
function joinListedFiles(file: string, existing: Kubeconfig | undefined) {
  const locate = (path: string) => (existsSync(path) ? realpathSync(path) : resolve(path));
  const listed = (process.env.KUBECONFIG ?? "").split(delimiter).filter(Boolean);
  const others = listed.filter((path) => locate(path) !== locate(file));
  if (others.length === listed.length) return undefined;

  const configs = others
    .filter((path) => statSync(path, { throwIfNoEntry: false })?.isFile())
    .map((path) => {
      const content = parseYaml(path, readArgument(path), {
        secret: true,
        kubernetes: true,
      });
      return kubeconfigSchema.partial().safeParse(content).data;
    });
  if (configs.length === 0) return undefined;
  // A context may name a cluster or a user from any of the files.
  const joined = (list: "clusters" | "users" | "contexts") =>
    [...configs, existing].flatMap((config) => config?.[list] ?? []);
  const config = {
    clusters: joined("clusters"),
    users: joined("users"),
    contexts: joined("contexts"),
  };
  return { others: others.join(", "), config };
}
