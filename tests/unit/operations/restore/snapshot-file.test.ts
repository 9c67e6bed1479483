/** These snapshots are built by hand. The end-to-end tests read those of a real etcd. */
import { createCipheriv, hash } from "node:crypto";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { zstdCompressSync } from "node:zlib";
import { xsalsa20poly1305 } from "@noble/ciphers/salsa.js";
import { expect, onTestFinished, test } from "vitest";
import { verifySnapshot } from "../../../../lib/operations/restore/snapshot-file.ts";
import { createCa, pemOf } from "../../../support/certificates.ts";

type Bytes = string | Uint8Array;
type Entry = [key: string, value: Bytes];

const pageSize = 4096;
const concat = (...parts: Bytes[]) => Buffer.concat(parts.map((part) => Buffer.from(part)));
const uint32s = (...values: number[]) => Buffer.from(Uint32Array.from(values).buffer);

const varint = (value: number) => (value < 128 ? [value] : [128 + (value % 128), value >> 7]);

/** Encodes a length-delimited protobuf field (wire type 2) of less than 16 KiB. */
const field = (number: number, value: Bytes) =>
  value.length > 0 ? concat(Uint8Array.of(8 * number + 2, ...varint(value.length)), value) : "";

/** Encodes etcd's `mvccpb.KeyValue` message. */
const keyValue = ([key, value]: Entry) => concat(field(1, key), field(5, value));

/** Builds a bbolt leaf page: a header, a 16-byte element per entry, then the keys and values. */
function leafPage(id: number, entries: Entry[]): Buffer {
  const elements = entries.map(([key, value], index) => {
    const offset = 16 * (entries.length - index) + concat(...entries.slice(0, index).flat()).length;
    return uint32s(0, offset, key.length, value.length);
  });
  const leafFlag = 2;
  const header = uint32s(id, 0, leafFlag + (entries.length << 16), 0);
  return concat(header, ...elements, ...entries.flat());
}

/** Builds an etcd (bbolt) database with these revisions. An empty value deletes its key. */
function database(...revisions: Entry[]): Buffer {
  const inlineBucket = (entries: Entry[]) => concat(Buffer.alloc(16), leafPage(0, entries));
  const [magic, version, rootPageId, pageCount] = [0xed0cdaed, 2, 2, 3];
  const meta = concat(
    Buffer.alloc(16),
    uint32s(magic, version, pageSize, 0, rootPageId, 0, 0, 0, 0, 0, pageCount),
  );
  const root = leafPage(rootPageId, [
    ["key", inlineBucket(revisions.map((entry) => ["", keyValue(entry)]))],
    ["members", inlineBucket([["1", '{"name":"C1","peerURLs":["https://[2001:db8::1]:2380"]}']])],
  ]);
  return concat(...[meta, meta, root].map((page) => Buffer.concat([page], pageSize)));
}

/** A database whose root is a branch page with two elements, which both lead back to it. */
function cyclicDatabase(): Buffer {
  const [id, branchFlag] = [2, 1];
  const element = uint32s(0, 0, id, 0);
  const root = concat(uint32s(id, 0, branchFlag + (2 << 16), 0), element, element);
  return concat(database().subarray(0, 2 * pageSize), Buffer.concat([root], pageSize));
}

const withChecksum = (data: Buffer) => concat(data, hash("sha256", data, "buffer"));

function verify(content: Bytes) {
  const folder = mkdtempSync(join(tmpdir(), "snapshot-"));
  onTestFinished(() => rmSync(folder, { recursive: true }));
  writeFileSync(join(folder, "snapshot.db"), content);
  return verifySnapshot(join(folder, "snapshot.db"));
}

const [clusterKey, otherKey] = [Buffer.alloc(32, 1), Buffer.alloc(32, 2)];
const plainSecret = Buffer.from("k8s\0".padEnd(32));

function secretbox(key: Buffer): Buffer {
  const nonce = Buffer.alloc(24);
  return concat(
    "k8s:enc:secretbox:v1:key2:",
    nonce,
    xsalsa20poly1305(key, nonce).encrypt(plainSecret),
  );
}

function aescbc(key: Buffer): Buffer {
  const iv = Buffer.alloc(16);
  const cipher = createCipheriv("aes-256-cbc", key, iv);
  return concat("k8s:enc:aescbc:v1:key1:", iv, cipher.update(plainSecret), cipher.final());
}

const configWith = (provider: string, key: Buffer) =>
  `cluster:\n  ${provider}EncryptionSecret: ${key.toString("base64")}\n`;

const documentWith = (name: string, key: Buffer) =>
  "apiVersion: v1alpha1\nkind: KubeEtcdEncryptionConfig\nconfig:\n  resources:\n    - " +
  "resources: [secrets]\n      " +
  `providers: [secretbox: { keys: [{ name: ${name}, secret: ${key.toString("base64")} }] }]\n`;

test("a snapshot has a checksum, and a copied database file has none", async () => {
  expect(await verify(database())).toMatchObject({ hasChecksum: false });
  expect(await verify(withChecksum(database()))).toMatchObject({
    hasChecksum: true,
    members: [{ hostname: "c1", address: "2001:db8::1" }],
  });
});

test.each<[string, Bytes]>([
  ["it is empty", ""],
  ["too small for an etcd database (7 bytes)", "garbage"],
  ["too small for an etcd database (40 bytes)", database().subarray(0, 40)],
  ["checksum is wrong", withChecksum(database()).fill(1, 1000, 1001)],
  ["truncated", database().subarray(0, 2 * pageSize)],
  ["page 2 is damaged", database().fill(0, 2 * pageSize)],
  ["page 2 is used twice", cyclicDatabase()],
  ["not an etcd database", "text".repeat(pageSize)],
  ["age --decrypt", "age-encryption.org/v1\n".padEnd(100)],
  ["zstd --decompress", zstdCompressSync(database())],
])("an unusable file is refused: %s", async (reason, content) => {
  await expect(verify(content)).rejects.toThrow(reason);
});

test.each([
  ["absent.db", "it does not exist"],
  [".", "it is not a file"],
])("the path %s is refused: %s", async (path, reason) => {
  await expect(verifySnapshot(path)).rejects.toThrow(reason);
});

test.each([
  ["secretbox", secretbox],
  ["aescbc", aescbc],
])("only the %s key that encrypted the Secrets is accepted", async (provider, encrypt) => {
  const { findKeyProblem } = await verify(database(["/registry/secrets/a/b", encrypt(clusterKey)]));
  expect(findKeyProblem(configWith(provider, clusterKey))).toBeUndefined();
  expect(findKeyProblem(configWith(provider, otherKey))).toContain("another key");
});

test("the right key is refused if its name differs from the one in the Secrets", async () => {
  const { findKeyProblem } = await verify(
    database(["/registry/secrets/a/b", secretbox(clusterKey)]),
  );
  expect(findKeyProblem(documentWith("key2", clusterKey))).toBeUndefined();
  expect(findKeyProblem(documentWith("key3", clusterKey))).toContain("another key");
});

test("a retired key matters only for Secrets that still use it", async () => {
  const { findKeyProblem } = await verify(
    database(
      ["/registry/secrets/a/rewritten", secretbox(otherKey)],
      ["/registry/secrets/a/deleted", secretbox(otherKey)],
      ["/registry/secrets/a/forgotten", secretbox(otherKey)],
      ["/registry/secrets/a/rewritten", secretbox(clusterKey)],
      ["/registry/secrets/a/deleted", ""],
    ),
  );
  expect(findKeyProblem(configWith("secretbox", clusterKey))).toContain("1 of the snapshot's 2");
});

test.each<[string, (pem: string) => string]>([
  ["base64", (pem) => `crt: ${btoa(pem)}`],
  ["a block", (pem) => `cert: |\n${pem.replace(/^/gm, "  ")}`],
  ["a quoted string", (pem) => `cert: ${JSON.stringify(pem)}`],
])("without encrypted Secrets, the CA identifies the cluster, as %s", async (_, configWithCa) => {
  const [own, other] = [pemOf(await createCa("CN=own")), pemOf(await createCa("CN=other"))];
  const key = "/registry/configmaps/kube-system/kube-root-ca.crt";
  const { findKeyProblem } = await verify(database([key, own]));
  expect(findKeyProblem(configWithCa(own))).toBeUndefined();
  expect(findKeyProblem(configWithCa(other))).toContain("Kubernetes CA");
});
