/**
 * Verifies an etcd snapshot on this computer, before a restore erases anything. Decrypting its
 * Secrets also identifies the cluster, even after a CA rotation.
 */

import { createHash, X509Certificate } from "node:crypto";
import { accessSync, constants, createReadStream, statSync } from "node:fs";
import { buffer } from "node:stream/consumers";
import { stringAt } from "../../config/apps/documents.ts";
import { documentsIn } from "../../machine-config/parse.ts";
import { runbook } from "../../rollout/stop/catalog.ts";
import { hostOf } from "../../util/address.ts";
import { UserError } from "../../util/errors.ts";
import { explainFailure } from "../../util/files.ts";
import { pluralize } from "../../util/strings.ts";
import { stringsIn, valueAt } from "../../util/values.ts";
import { canDecrypt, type EncryptedValue, parseEncryptedValue } from "./encryption.ts";
import { DatabaseError, EtcdDatabase } from "./etcd-database.ts";

/** A snapshot whose integrity was verified. */
export interface VerifiedSnapshot {
  readonly path: string;
  /** The SHA-256 hash of the database, in hexadecimal. */
  readonly hash: string;
  /** False for a copy of a member's database file. */
  readonly hasChecksum: boolean;
  /** etcd's members when it was taken. */
  readonly members: readonly { readonly hostname: string; readonly address: string }[];
  /** Why a control plane node with this config cannot use the snapshot. Undefined if it can. */
  findKeyProblem(machineConfig: string): string | undefined;
}

const checksumSize = 32;
/** Every page size is a multiple of this. */
const sectorSize = 512;
const secretPrefix = "/registry/secrets/";
const caKey = "/registry/configmaps/kube-system/kube-root-ca.crt";

/**
 * Checks a snapshot's integrity, and reads its members.
 *
 * @throws {UserError} If the file is missing, encrypted, compressed, truncated or damaged.
 */
export async function verifySnapshot(path: string): Promise<VerifiedSnapshot> {
  const stats = explainFailure(path, () => statSync(path, { throwIfNoEntry: false }));
  if (!stats) throw unusable(path, "it does not exist");
  if (!stats.isFile()) throw unusable(path, "it is not a file");
  explainFailure(path, () => accessSync(path, constants.R_OK));
  if (stats.size === 0) throw unusable(path, "it is empty");
  await assertUnpacked(path);
  if (stats.size < sectorSize)
    throw unusable(path, `it is too small for an etcd database (${pluralize(stats.size, "byte")})`);

  // etcd appends the checksum to a whole number of pages.
  const hasChecksum = stats.size % sectorSize === checksumSize;
  const end = stats.size - (hasChecksum ? checksumSize : 0);
  const sha256 = createHash("sha256");
  for await (const chunk of createReadStream(path, { end: end - 1 })) sha256.update(chunk);
  const hash = sha256.digest();
  if (hasChecksum && !hash.equals(await buffer(createReadStream(path, { start: end }))))
    throw unusable(path, "its checksum is wrong");

  return { path, hash: hash.toString("hex"), hasChecksum, ...readContents(path) };
}

const unusable = (path: string, reason: string) =>
  new UserError(`${path} cannot be restored: ${reason}. See ${runbook.lostCluster}.`);

async function assertUnpacked(path: string): Promise<void> {
  const start = await buffer(createReadStream(path, { end: 31 }));
  if (/^(age-encryption\.org|-----BEGIN AGE)/.test(start.toString()))
    throw unusable(path, "it is encrypted. Decrypt it with age --decrypt first");
  // The magic numbers of zstd and gzip.
  if (/^(28b52ffd|1f8b)/.test(start.toString("hex")))
    throw unusable(path, "it is compressed. Unpack it with zstd --decompress first");
}

function readContents(path: string) {
  const database = new EtcdDatabase(path);
  try {
    const objects = readRelevantObjects(database);
    return {
      members: Array.from(database.bucket("members"), ([, value]) => parseMember(value)),
      findKeyProblem: (machineConfig: string) => findKeyProblem(objects, machineConfig),
    };
  } catch (error) {
    if (error instanceof DatabaseError) throw unusable(path, error.message);
    // A parser's message may quote the data.
    if (error instanceof RangeError || error instanceof SyntaxError)
      throw unusable(path, "it is damaged");
    throw error;
  } finally {
    database.close();
  }
}

/**
 * Reads the Secrets and the cluster's CA, by etcd key. Keeps only current values: older revisions
 * may be encrypted with a key that was retired.
 */
function readRelevantObjects(database: EtcdDatabase): Map<string, Buffer> {
  const objects = new Map<string, Buffer>();
  for (const [key, value] of database.revisions()) {
    if (!value) objects.delete(key);
    else if (key.startsWith(secretPrefix) || key === caKey) objects.set(key, value);
  }
  return objects;
}

function parseMember(value: Buffer) {
  const member: unknown = JSON.parse(value.toString());
  const [peerUrl = ""] = stringsIn(valueAt(member, "peerURLs"));
  return { hostname: stringAt(member, "name")?.toLowerCase() ?? "", address: hostOf(peerUrl) };
}

function findKeyProblem(objects: ReadonlyMap<string, Buffer>, machineConfig: string) {
  const secrets = [...objects]
    .filter(([key]) => key.startsWith(secretPrefix))
    .flatMap<EncryptedValue>(([, value]) => parseEncryptedValue(value) ?? []);
  const unreadable = secrets.filter((secret) => !canDecrypt(machineConfig, secret)).length;
  if (unreadable > 0) {
    return (
      `${unreadable} of the snapshot's ${secrets.length} Secrets are encrypted with another ` +
      "key. It is from another cluster, or from before a key rotation"
    );
  }
  if (secrets.length > 0) return undefined;

  // Without a key to try, only the CA identifies the cluster.
  const [ca] = fingerprintsIn(`${objects.get(caKey)}`);
  // A config has a certificate either as PEM, or as PEM in base64.
  const own = stringsIn([...documentsIn(machineConfig).values()])
    .flatMap((text) => [text, Buffer.from(text, "base64").toString("latin1")])
    .flatMap(fingerprintsIn);
  const hasSameCa = ca !== undefined && own.includes(ca);
  return hasSameCa ? undefined : "the snapshot does not have this cluster's Kubernetes CA";
}

/** Returns the fingerprint of each valid certificate in a text. */
function fingerprintsIn(text: string): string[] {
  const blocks = text.matchAll(/-----BEGIN CERTIFICATE-----([^-]+)-----END CERTIFICATE-----/g);
  return [...blocks].flatMap(([, body = ""]) => {
    try {
      return new X509Certificate(Buffer.from(body, "base64")).fingerprint256;
    } catch {
      return [];
    }
  });
}
