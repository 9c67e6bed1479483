/** Reads the IDs of a machine config's volumes, and how the volumes are encrypted. */
import { stringsIn, valueAt } from "../util/values.ts";
import { pathOf, settingsWith } from "./lookup.ts";
import { documentsIn } from "./parse.ts";
import { type Documents, kindInKey, readByDocument, readSetting } from "./read.ts";
import { settings } from "./settings.ts";

/** The settings that declare a volume, as opposed to configuring one of Talos's own. */
export const declaredVolumes = settingsWith("volumeIdPrefix");

/** Returns the ID that Talos gives a document's volume, such as `u-data` or `STATE`. */
export function volumeIdOf(documentId: string): string {
  const kind = kindInKey(documentId);
  const setting = declaredVolumes.find((name) => pathOf(name, "document") === kind);
  return (setting ? settings[setting].volumeIdPrefix : "") + documentId.slice(kind.length + 1);
}

/** Returns the encryption settings of each encrypted volume, in either form, by the volume's ID. */
export function encryptionsIn(documents: Documents): Map<string, unknown> {
  const all = [
    ["STATE", readSetting(documents, "stateEncryption")] as const,
    ["EPHEMERAL", readSetting(documents, "ephemeralEncryption")] as const,
    ...[...readByDocument(documents, "volumeEncryption")].map(
      ([documentId, encryption]) => [volumeIdOf(documentId), encryption] as const,
    ),
  ];
  return new Map(all.filter(([, encryption]) => valueAt(encryption, "keys")));
}

/** Returns the keys of each encrypted volume, by the volume's ID. */
export const volumeKeysIn = (documents: Documents) =>
  new Map(
    [...encryptionsIn(documents)].map(
      ([id, each]) => [id, [valueAt(each, "keys")].flat()] as const,
    ),
  );

export const slotOf = (key: unknown) => Number(valueAt(key, "slot") ?? 0);

/** Returns a key's type, as a volume's status names it too. */
export const keyTypeOf = (key: unknown) =>
  ["static", "nodeID", "kms", "tpm"].find((type) => valueAt(key, type));

/**
 * Whether two config entries describe the same disk encryption key. TPM options and KMS addresses
 * are ignored, because they can change without the key changing.
 */
export const isSameKey = (a: unknown, b: unknown) => identityOf(a) === identityOf(b);

const identityOf = (key: unknown) =>
  JSON.stringify([
    slotOf(key),
    keyTypeOf(key),
    valueAt(key, "static", "passphrase"),
    Boolean(valueAt(key, "lockToState")),
  ]);

const kmsAddressOf = (key: unknown) => valueAt(key, "kms", "endpoint");

/** Lists the keys of STATE that both configs have, with the same KMS address if they have any. */
export function commonStateKeys(before: string, after: string): unknown[] {
  const keysOf = (config: string) => volumeKeysIn(documentsIn(config)).get("STATE") ?? [];
  return keysOf(after).filter((key) =>
    keysOf(before).some((old) => isSameKey(old, key) && kmsAddressOf(old) === kmsAddressOf(key)),
  );
}

/** Whether a config has a key of STATE that another config, which encrypts STATE too, lacks. */
export function addsStateKey(before: string, after: string): boolean {
  const keysOf = (config: string) => volumeKeysIn(documentsIn(config)).get("STATE") ?? [];
  const keys = keysOf(before);
  return keys.length > 0 && keysOf(after).some((key) => !keys.some((old) => isSameKey(old, key)));
}

/**
 * The values that Talos can open a volume with. It accepts a config with any others.
 *
 * @see `ParseCipherKind` and `ValidatePerfOption` in go-blockdevice's encryption/luks
 */
const validValues = {
  cipher: ["aes-xts-plain64", "xchacha12,aes-adiantum-plain64", "xchacha20,aes-adiantum-plain64"],
  options: ["no_read_workqueue", "no_write_workqueue", "same_cpu_crypt"],
};

/** Lists the fields of a volume's encryption that have a value with which Talos cannot open it. */
export function findInvalidEncryption(config: string, id: string) {
  const encryption = encryptionsIn(documentsIn(config)).get(id);
  return Object.entries(validValues)
    .filter(([field, valid]) =>
      stringsIn(valueAt(encryption, field)).some((value) => value && !valid.includes(value)),
    )
    .map(([field, valid]) => ({ field, valid }));
}

/**
 * Whether a node would not open STATE after it has run this config. The config is on STATE, so a
 * boot opens STATE with the settings of the last active config, which Talos keeps in META.
 */
export const locksState = (config: string) => findInvalidEncryption(config, "STATE").length > 0;

export const encryptsState = (config: string) => encryptionsIn(documentsIn(config)).has("STATE");

/** Whether `other` may not open a volume STATE that `working` opens. */
export const mayLockState = (working: string, other: string) =>
  encryptsState(other) && (locksState(other) || commonStateKeys(working, other).length === 0);
