/** Checks that an edit leaves each encrypted volume with a key and with settings that open it. */

import { isDeepStrictEqual } from "node:util";
import type { VolumeStatus } from "../../clients/talos/diagnostics.ts";
import { livePartOf } from "../../machine-config/impact.ts";
import { documentsIn } from "../../machine-config/parse.ts";
import { wantedVolumesIn } from "../../machine-config/volume-layout.ts";
import {
  addsStateKey,
  commonStateKeys,
  encryptionsIn,
  findInvalidEncryption,
  isSameKey,
  keyTypeOf,
  slotOf,
  volumeKeysIn,
} from "../../machine-config/volumes.ts";
import { commandLine } from "../../util/command-line.ts";
import type { NodeSpec } from "../model/declared.ts";
import { type Finding, refusal, warning } from "../model/finding.ts";
import type { ConfiguredNode } from "../observe/observe.ts";
import { runbook } from "../stop/catalog.ts";
import { command, edit } from "../stop/remedy.ts";

const keysIn = (config: string) => volumeKeysIn(documentsIn(config));

/**
 * Refuses the ciphers and options that Talos rejects only when it opens a volume.
 *
 * @param active - If given, only the volumes whose encryption differs from it are checked.
 */
export function checkEncryptionSettings(config: string, active?: string): Finding[] {
  const before = encryptionsIn(documentsIn(active ?? ""));
  return [...encryptionsIn(documentsIn(config))]
    .filter(([id, encryption]) => !isDeepStrictEqual(before.get(id), encryption))
    .flatMap(([id]) =>
      findInvalidEncryption(config, id).map(({ field, valid }) =>
        refusal(
          "volume-encryption",
          `Talos could not open the volume ${id}, because its encryption.${field} has an unknown value`,
          edit(`Use only these values: ${valid.join(" ")}.`),
        ),
      ),
    );
}

/** Refuses the reboot of a node whose active config may not open STATE. */
export const refuseLockingReboot = () =>
  refusal(
    "volume-encryption",
    "a reboot would open STATE with its present cipher, options and KMS address, and so may lock it",
    edit(`Correct only that setting, and run ${commandLine("up")}, before any other change.`),
  );

/**
 * Refuses an edit after which a volume has none of the keys that are known to open it. Talos needs
 * such a key to open the volume, before it can add or replace the others.
 */
export function findLostVolumeKeys(node: NodeSpec, { active, details }: ConfiguredNode): Finding[] {
  const declaredKeys = keysIn(node.machineConfig);
  return [...keysIn(active)].flatMap(([id, keys]) => {
    const kept = declaredKeys.get(id)?.filter((key) => keys.some((old) => isSameKey(old, key)));
    if (kept?.length === 0) {
      const advice = edit(`Add the new key in another slot first. See ${runbook.diskKeys}.`);
      return refusal("volume-keys", `the volume ${id} would lose every key that opens it`, advice);
    }
    // Any other volume's keys can be rolled back after a reboot. A locked STATE leaves no API.
    if (!kept || id !== "STATE") return [];
    const { status } =
      details?.volumes?.active.placements.find(({ volume }) => volume.id === id) ?? {};
    const common = commonStateKeys(active, node.machineConfig);
    if (common.length < keys.length && !common.some((key) => isEnrolled(key, status)))
      return kept.some((key) => isEnrolled(key, status)) ? refuseKmsAddress() : refuseUnenrolled();
    const addsKey = declaredKeys.get(id)?.some((key) => !kept.includes(key));
    return addsKey && kept.length < keys.length ? refuseReplacement() : [];
  });
}

/** An edit that drops a key is staged (machine-config/impact.ts), so its boot enrolls no new key. */
const refuseReplacement = () =>
  refusal(
    "volume-keys",
    "the volume STATE would lose one key and gain another, and Talos would not enroll the new key",
    edit(
      `Add the new key in a free slot, and remove the old key in a later run. See ${runbook.diskKeys}.`,
    ),
  );

/**
 * Whether an edit adds a key to STATE that its reboot would not enroll. A boot opens STATE with the
 * keys of the last active config, so only a key that is applied live beforehand is enrolled.
 */
export const stagesNewStateKey = (from: string, to: string, talosVersion: string): boolean =>
  addsStateKey(from, to) && addsStateKey(livePartOf(from, to, talosVersion), to);

/** Refuses an edit for which `stagesNewStateKey` is true. */
export const refuseStagedKey = (): Finding =>
  refusal(
    "volume-keys",
    "Talos would not enroll the new key of the volume STATE, because it cannot take this edit " +
      "before the reboot",
    edit(
      "First declare STATE's present keys in a VolumeConfig instead of " +
        `machine.systemDiskEncryption.state, and run ${commandLine("up")}. Then add the new key ` +
        `there. See ${runbook.diskKeys}.`,
    ),
  );

/** Announces the second reboot of a revert for which `stagesNewStateKey` is true. */
export const warnOfStagedKey = (): Finding =>
  warning("it reboots twice, because Talos enrolls the restored key of the volume STATE only then");

/** Whether a key was in the volume's header after the last boot. True if Talos does not say. */
function isEnrolled(key: unknown, status: VolumeStatus | undefined): boolean {
  const { keySlot, keyTypes, failedKeySyncs = [] } = status ?? {};
  if (!keyTypes || keySlot === slotOf(key)) return true;
  const hasFailed = failedKeySyncs.some((failure) => failure.includes(`key slot ${slotOf(key)} `));
  return keyTypes.includes(keyTypeOf(key) ?? "") && !hasFailed;
}

const refuseUnenrolled = () =>
  refusal(
    "volume-keys",
    "the volume STATE would keep only keys that Talos has not enrolled",
    command(`Keep the old key, and run ${commandLine("reboot")} first. See ${runbook.diskKeys}.`),
  );

const refuseKmsAddress = () =>
  refusal(
    "kms-address",
    "only a KMS opens the volume STATE, and no boot has tried its new address",
    edit(
      "If the old address still works, add the new one as a key in another slot first. See " +
        `${runbook.diskKeys}.`,
    ),
  );

const isPassphrase = (key: unknown) => keyTypeOf(key) === "static";

/** Lists the removed volumes that only a passphrase opens. */
function removedPassphraseVolumes(active: string, declared: string): string[] {
  return [...keysIn(active)]
    .filter(([id]) => !wantedVolumesIn(declared).some((volume) => volume.id === id))
    .filter(([, keys]) => keys.length > 0 && keys.every(isPassphrase))
    .map(([id]) => id);
}

/**
 * Returns a refusal for each removed volume that only a passphrase opens. If someone has added the
 * volume by hand, the node's config may have the only copy of that passphrase.
 */
export function findLostPassphrases(
  { hostname, address, machineConfig }: NodeSpec,
  active: string,
): Finding[] {
  return removedPassphraseVolumes(active, machineConfig).map((id) =>
    refusal(
      { check: "lost-passphrase", subject: `${hostname}/${id}` },
      `the volume ${id} would lose every key that opens it, because it is removed with its passphrase`,
      edit(
        "To keep the volume, declare it. Otherwise make sure that you have the passphrase " +
          `(talosctl -n ${address} get machineconfig -o yaml).`,
      ),
    ),
  );
}

/** Warns of each other volume that loses a passphrase, which may be its recovery key. */
export function findRecoveryKeyWarnings(active: string, declared: string): Finding[] {
  const declaredKeys = keysIn(declared);
  const refused = removedPassphraseVolumes(active, declared);
  const isLost = (id: string, key: unknown) =>
    isPassphrase(key) && !declaredKeys.get(id)?.some((kept) => isSameKey(key, kept));
  return [...keysIn(active)]
    .filter(([id, keys]) => !refused.includes(id) && keys.some((key) => isLost(id, key)))
    .map(([id]) =>
      warning(
        `a passphrase of the volume ${id} is removed from the node's config`,
        edit("If it is your recovery key, declare it."),
      ),
    );
}
