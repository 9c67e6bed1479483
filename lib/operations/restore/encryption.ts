/**
 * Kubernetes's encryption at rest, as far as it is needed to check a snapshot's keys. It uses
 * `@noble/ciphers`, because Node.js has no secretbox.
 *
 * @see https://kubernetes.io/docs/tasks/administer-cluster/encrypt-data/
 */
import { createDecipheriv } from "node:crypto";
import { xsalsa20poly1305 } from "@noble/ciphers/salsa.js";
import { keysFor } from "../../machine-config/encryption.ts";
import { documentsIn } from "../../machine-config/parse.ts";

/**
 * Decryption functions by provider. Each throws, or returns garbage, if the key is wrong. The data
 * starts with the nonce or IV.
 */
const ciphers = {
  secretbox: (key: Buffer, data: Buffer) =>
    xsalsa20poly1305(key, data.subarray(0, 24)).decrypt(data.subarray(24)),
  aescbc: (key: Buffer, data: Buffer) =>
    createDecipheriv(`aes-${8 * key.length}-cbc`, key, data.subarray(0, 16))
      .setAutoPadding(false)
      .update(data.subarray(16)),
  aesgcm: (key: Buffer, data: Buffer) =>
    createDecipheriv(`aes-${8 * key.length}-gcm`, key, data.subarray(0, 12)).update(
      data.subarray(12),
    ),
};

type Provider = keyof typeof ciphers;

/** A value from etcd that a locally configured key has encrypted. */
export interface EncryptedValue {
  readonly provider: Provider;
  readonly keyName: string;
  readonly data: Buffer;
}

/**
 * Parses the `k8s:enc:` prefix. Undefined for a plain value, and for one whose key is in a key
 * management service.
 */
export function parseEncryptedValue(value: Buffer): EncryptedValue | undefined {
  const match = /^k8s:enc:(\w+):v1:([^:]+):/.exec(value.toString("latin1", 0, 256));
  const [prefix = "", provider = "", keyName = ""] = match ?? [];
  if (!(provider in ciphers)) return undefined;
  return { provider: provider as Provider, keyName, data: value.subarray(prefix.length) };
}

/** Whether the API server of a node with this machine config could read the Secret. */
export function canDecrypt(machineConfig: string, { provider, keyName, data }: EncryptedValue) {
  return keysFor(documentsIn(machineConfig), "secrets").some(({ secret, ...key }) => {
    if (key.provider !== provider || key.name !== keyName || typeof secret !== "string")
      return false;
    try {
      const plain = ciphers[provider](Buffer.from(secret, "base64"), data);
      const start = Buffer.from(plain.subarray(0, 4)).toString("latin1");
      // A Kubernetes object starts with the protobuf prefix or, as JSON, with `{"kind"`.
      return start === "k8s\0" || start === '{"ki';
    } catch {
      return false;
    }
  });
}
