/**
 * The keys with which an API server reads and writes objects in etcd. Each stored value names its
 * provider and its key, so a key is only the same if both names and its secret are.
 *
 * @see https://kubernetes.io/docs/tasks/administer-cluster/encrypt-data/
 */
import { isMapping, stringsIn, valueAt } from "../util/values.ts";
import { documentsIn } from "./parse.ts";
import { type Documents, readAll, readSetting } from "./read.ts";

/** One key of an `EncryptionConfiguration`. It holds a secret. */
export interface EncryptionKey {
  /** For example `secretbox` or `kms`. `identity` stands for no encryption. */
  readonly provider: string;
  readonly name?: unknown;
  /** Absent for `kms` and `identity`. */
  readonly secret?: unknown;
}

const identity: EncryptionKey = { provider: "identity" };

/** Returns the keys that can read a resource, such as `secrets`. The first one also writes it. */
export function keysFor(
  documents: Documents,
  resource: string,
): [EncryptionKey, ...EncryptionKey[]] {
  const entries = entriesIn(documents);
  const group = resource.split(".").slice(1).join(".");
  // Several entries for one resource add up, which a patch relies on to add a key.
  const keys = [resource, `*.${group}`, "*.*"]
    .map((name) => entries.flatMap(({ resources, keys }) => (resources.includes(name) ? keys : [])))
    .find(({ length }) => length > 0);
  const [first = identity, ...others] = keys ?? [];
  return [first, ...others];
}

function entriesIn(documents: Documents): { resources: string[]; keys: EncryptionKey[] }[] {
  const entries = readAll(documents, "encryptedResources");
  if (entries.length > 0) {
    return entries.map((entry) => ({
      resources: stringsIn(valueAt(entry, "resources")),
      keys: [valueAt(entry, "providers")].flat().flatMap(keysOfProvider),
    }));
  }
  // In the legacy form, Talos assigns the names and the order.
  const keys = [
    { provider: "secretbox", name: "key2", secret: readSetting(documents, "secretboxKey") },
    { provider: "aescbc", name: "key1", secret: readSetting(documents, "aescbcKey") },
  ].filter(({ secret }) => secret !== undefined);
  return [{ resources: ["secrets"], keys: [...keys, identity] }];
}

function keysOfProvider(entry: unknown): EncryptionKey[] {
  return Object.entries(isMapping(entry) ? entry : {}).flatMap(([provider, options]) =>
    [valueAt(options, "keys") ?? options]
      .flat()
      .map((key) => ({ provider, name: valueAt(key, "name"), secret: valueAt(key, "secret") })),
  );
}

/** A key that one config has for a resource, and another lacks. */
export interface MissingKey {
  readonly resource: string;
  readonly key: EncryptionKey;
  /** Whether the config that has it writes with it. */
  readonly isPrimary: boolean;
}

/** Lists the keys of `writer` that an API server with the config `reader` does not have. */
export function findMissingKeys(writer: Documents, reader: Documents): MissingKey[] {
  const named = [writer, reader].flatMap(entriesIn).flatMap(({ resources }) => resources);
  return [...new Set(["secrets", ...named])].flatMap((resource) => {
    const available = keysFor(reader, resource);
    return keysFor(writer, resource)
      .map((key, index) => ({ resource, key, isPrimary: index === 0 }))
      .filter(({ key }) => !available.some((other) => isSameKey(key, other)));
  });
}

/** Lists the keys of the config `writer` that the config `reader` lacks. */
export const keysMissingFrom = (reader: string, writer: string) =>
  findMissingKeys(documentsIn(writer), documentsIn(reader));

/** Lists the keys with which `writer` encrypts new data, and that `reader` lacks. */
export const primaryKeysMissingFrom = (reader: string, writer: string) =>
  keysMissingFrom(reader, writer).filter(({ isPrimary }) => isPrimary);

const isSameKey = (a: EncryptionKey, b: EncryptionKey) =>
  a.provider === b.provider && a.name === b.name && a.secret === b.secret;

/** Names a key without its secret, for example `the secretbox key key2`. */
export const describeKey = ({ provider, name }: EncryptionKey) =>
  provider === "identity" ? "the provider identity" : `the ${provider} key ${name}`;

/** Names a resource's objects, for example `Secrets` or `configmaps`. */
export const describeResource = (resource: string) =>
  resource === "secrets" ? "Secrets" : resource;
