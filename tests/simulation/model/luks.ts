/** How Talos 1.14.1 encrypts and opens a volume. See its `internal/pkg/encryption`. */
import type { VolumeStatus } from "../../../lib/clients/talos/diagnostics.ts";
import type { Json } from "./machine-config.ts";
import { VolumeError } from "./volume-specs.ts";

/** The address at which the key management server answers, until a test moves it. */
export const kmsAddress = "https://kms.example:4050";

/** The secret in each slot of a LUKS header. */
export type KeySlots = Map<number, string>;

/** What a key depends on besides its config. */
export interface KeySources {
  readonly kmsAddresses: readonly string[];
  /** Identifies the STATE partition, which has the salt for keys with `lockToState`. */
  readonly salt: string | undefined;
}

const ciphers = ["aes-xts-plain64", ...[12, 20].map((n) => `xchacha${n},aes-adiantum-plain64`)];
const perfOptions = ["no_read_workqueue", "no_write_workqueue", "same_cpu_crypt"];

/** Talos accepts any cipher and options in a config, and checks them only when it uses them. */
export function assertUsable({ cipher, options = [] }: Json): void {
  const prefix = "failed to create encryption handler";
  if (cipher && !ciphers.includes(cipher))
    throw new VolumeError(`${prefix}: failed to parse cipher kind: unknown cipher kind ${cipher}`);
  for (const option of options)
    if (!perfOptions.includes(option))
      throw new VolumeError(
        `${prefix}: invalid luks performance options: invalid perf option ${option}`,
      );
}

const typeOf = (key: Json) => ["static", "nodeID", "kms", "tpm"].find((type) => key[type]) ?? "";
const keysOf = ({ keys = [] }: Json): Json[] =>
  keys.toSorted((a: Json, b: Json) => a.slot - b.slot);
const noKey = "no handlers available to get encryption keys from";

/** Undefined if the key's server does not answer. */
function secretOf(key: Json, { kmsAddresses, salt }: KeySources): string | undefined {
  if (key.kms && !kmsAddresses.includes(key.kms.endpoint)) return undefined;
  return [typeOf(key), key.static?.passphrase, key.lockToState && salt].filter(Boolean).join(" ");
}

/** Creates a header with the first key that is available. Opening it adds the other keys. */
export function encrypt(encryption: Json, sources: KeySources): KeySlots {
  for (const key of keysOf(encryption)) {
    const secret = secretOf(key, sources);
    if (secret) return new Map([[key.slot, secret]]);
  }
  throw new VolumeError(`error formatting and encrypting volume: ${noKey}`);
}

/** Opens a volume with the first key that fits its slot, and makes the slots match the config. */
export function open(slots: KeySlots, encryption: Json, sources: KeySources) {
  const keys = keysOf(encryption);
  const used = keys.find(
    (key) => slots.has(key.slot) && slots.get(key.slot) === secretOf(key, sources),
  );
  if (!used) throw new VolumeError(`error opening encrypted volume: ${noKey}`);

  const failedKeySyncs: string[] = [];
  for (const key of keys) {
    const secret = secretOf(key, sources);
    const verb = slots.has(key.slot) ? "updating" : "adding";
    if (secret) slots.set(key.slot, secret);
    else failedKeySyncs.push(`error ${verb} key slot ${key.slot} *keys.KMSKeyHandler: no answer`);
    // Talos drops a key of another type before it asks the server for the new one.
    if (!secret && !slots.get(key.slot)?.startsWith("kms")) slots.delete(key.slot);
  }
  for (const slot of slots.keys()) if (!keys.some((key) => key.slot === slot)) slots.delete(slot);
  return {
    keySlot: used.slot,
    keyTypes: [...new Set(keys.map(typeOf))].sort(),
    ...(failedKeySyncs.length > 0 && { failedKeySyncs }),
  } satisfies Partial<VolumeStatus>;
}
