/**
 * Compares the volumes, kernel modules and sysctls in a machine config with a node's status. Talos
 * accepts these settings even if it cannot carry them out, so phoebe checks that they took effect.
 */
import { isDeepStrictEqual } from "node:util";
import type {
  OsSettingKind,
  OsSettingsStatus,
  VolumeStatus,
} from "../clients/talos/diagnostics.ts";
import { valueAt } from "../util/values.ts";
import { isWithin } from "./lookup.ts";
import { changesBetween, documentsIn } from "./parse.ts";
import { type Documents, readAll, readByDocument } from "./read.ts";
import { legacyVolumesIn } from "./volume-layout.ts";
import { declaredVolumes, slotOf, volumeIdOf, volumeKeysIn } from "./volumes.ts";

/** A setting that Talos accepted but has not carried out. */
export interface IneffectiveSetting {
  /** Stable across runs and config formats, such as "sysctl vm.swappiness". */
  readonly id: string;
  /** Talos's reason, which may quote a secret. */
  readonly error: string;
  /** False if the setting may still take effect. */
  readonly isPermanent: boolean;
}

/**
 * A declared setting. `key` is its name in the node's status. The variant with `slots` stands for a
 * volume's encryption keys.
 */
type OsSetting = { readonly id: string; readonly key: string; readonly value: unknown } & (
  | { readonly kind: "volume" | "module" }
  | { readonly kind: "volume"; readonly slots: readonly number[] }
  | { readonly kind: "sysctl"; readonly file: string }
);

type Problem = { readonly reason: string; readonly isPermanent: boolean } | undefined;

const parameterSources = [
  { label: "sysctl", setting: "sysctls", root: "proc.sys" },
  { label: "sysfs", setting: "sysfs", root: "sys" },
] as const;

/**
 * Matches the sysctl files that either exist from boot or never do. Other sysctl files may appear
 * later, with a module, device or interface.
 */
const staticParameter = /^\/proc\/sys\/(vm|kernel|user|fs|fs\/inotify|net\/(core|ipv4))\/[^/]+$/;

/** The kinds of status needed to verify a config. */
export function osSettingKindsIn(machineConfig: string): OsSettingKind[] {
  return [...new Set(osSettingsIn(documentsIn(machineConfig)).map(({ kind }) => kind))];
}

/** The IDs of the settings that are new or changed. */
export function changedOsSettings(beforeConfig: string, afterConfig: string): string[] {
  const before = new Map(
    osSettingsIn(documentsIn(beforeConfig)).map(({ id, value }) => [id, value]),
  );
  return osSettingsIn(documentsIn(afterConfig))
    .filter(({ id, value }) => !isDeepStrictEqual(before.get(id), value))
    .map(({ id }) => id);
}

/**
 * Whether an edit removes kernel modules or sysctls, and does nothing else. A new installer image
 * does not count, because it has no effect on a node that is installed.
 */
export function onlyRemovesKernelSettings(before: string, after: string): boolean {
  const editable = ["kernel", "kernelModules", "kernelParameters", "installerImage"] as const;
  return (
    changesBetween(before, after).every(({ path }) =>
      editable.some((name) => isWithin(path, name)),
    ) &&
    changedOsSettings(before, after).length === 0 &&
    changedOsSettings(after, before).length > 0
  );
}

/** Whether an edit sets kernel parameters and does nothing else, so that a status shows its effect. */
export function onlySetsKernelParameters(before: string, after: string): boolean {
  const set = changedOsSettings(before, after);
  return (
    changesBetween(before, after).every(({ path }) => isWithin(path, "kernelParameters")) &&
    changedOsSettings(after, before).every((id) => set.includes(id))
  );
}

/** The ID of a volume as a setting, such as `volume u-data`. */
export const settingIdOf = (volume: string) => `volume ${volume}`;

export const isVolumeSetting = (id = "") => id.startsWith(settingIdOf(""));

/**
 * Lists the settings that are not in effect, and any other volume that has failed, such as
 * EPHEMERAL. Kinds that `status` lacks are skipped.
 */
export function findIneffectiveSettings(
  machineConfig: string,
  status: OsSettingsStatus,
): IneffectiveSetting[] {
  const documents = documentsIn(machineConfig);
  const declared = osSettingsIn(documents);
  const others = findFailedVolumes(status).filter(({ id }) => !declared.some((s) => s.id === id));
  const ineffective = declared.flatMap((setting) => {
    const problem = findProblem(setting, status, documents);
    if (!problem) return [];
    return [{ id: setting.id, error: problem.reason, isPermanent: problem.isPermanent }];
  });
  return [...others, ...ineffective];
}

/**
 * The errors of a volume that only another config or a change to its disk can end.
 *
 * @see internal/volumes in Talos's controllers/block
 */
const lastingErrors = [
  /type mismatch|appears to contain|filesystem not found|no encryption config provided/,
  /error evaluating|multiple disks matched|failed to create encryption handler/,
];
/** The errors of a volume that finds no disk. They end if a disk appears. */
const lacksDisk = /no disks matched (selector|for volume.* 0 have other issues)/;

/** Lists the volumes that Talos reports as failed, whether or not a config declares them. */
export const findFailedVolumes = ({ volumes = {} }: OsSettingsStatus): IneffectiveSetting[] =>
  Object.entries(volumes)
    .filter(([, { phase }]) => phase === "failed")
    .map(([key, { error = "it has failed" }]) => ({
      id: settingIdOf(key),
      error,
      isPermanent: lastingErrors.some((pattern) => pattern.test(error)),
    }));

function findProblem(setting: OsSetting, status: OsSettingsStatus, documents: Documents): Problem {
  if (setting.kind === "sysctl") return parameterProblem(setting, status);
  if (setting.kind === "module") return moduleProblem(setting, status);
  if ("slots" in setting) return keyProblem(setting, status);
  return volumeProblem(setting, status, documents);
}

/**
 * Reports encryption keys that Talos failed to add, update or remove. The failure is permanent,
 * because Talos syncs keys only while it opens a volume.
 */
function keyProblem(
  { key, slots }: Extract<OsSetting, { slots: unknown }>,
  { volumes }: OsSettingsStatus,
): Problem {
  // STATE is opened with the previous boot's keys, so it still reports one that was just removed.
  const failures = (volumes?.[key]?.failedKeySyncs ?? []).filter((failure) => {
    const slot = /^error (?:adding|updating) key slot (\d+)/.exec(failure)?.[1];
    return slot === undefined || slots.includes(Number(slot));
  });
  return failures.length > 0 ? { reason: failures.join("; "), isPermanent: true } : undefined;
}

function volumeProblem(
  { key }: OsSetting,
  { volumes }: OsSettingsStatus,
  documents: Documents,
): Problem {
  if (!volumes) return undefined;
  const { phase, error } = volumes[key] ?? { phase: "not reported yet" };
  if (phase === "ready") return undefined;

  // A RAID array or a logical volume of the config appears as a disk later.
  const createsDisks = readAll(documents, "virtualDisks").length > 0;
  const cannotClear = ({ error = "" }: VolumeStatus) =>
    [...lastingErrors, ...(createsDisks ? [] : [lacksDisk])].some((each) => each.test(error));
  // Talos creates its volumes one after the other, so a failed volume holds up the later ones.
  const [obstacle] = Object.entries(volumes).find(([, each]) => cannotClear(each)) ?? [];
  if (phase === "waiting" && obstacle)
    return { reason: `it waits for the volume ${obstacle}, which has failed`, isPermanent: true };
  // Talos says `missing` once it has probed all disks, and has not found an existing volume.
  const isPermanent = cannotClear({ phase, error }) || (phase === "missing" && !createsDisks);
  return { reason: error || `it is ${phase}`, isPermanent };
}

/**
 * Reports a kernel module for which Talos logged a load error. Being absent from the loaded modules
 * is not enough, because built-in modules and aliases are never listed.
 */
function moduleProblem({ key }: OsSetting, { modules }: OsSettingsStatus): Problem {
  const reason = modules?.errors[key];
  if (!reason || modules.loaded.includes(key.replaceAll("-", "_"))) return undefined;
  return { reason, isPermanent: reason.includes("module not found") };
}

/**
 * Reports a sysctl or sysfs parameter that does not have its declared value. Talos reports the text
 * that it wrote, so the kernel's own formatting does not matter.
 */
function parameterProblem(
  { key, value, file }: Extract<OsSetting, { kind: "sysctl" }>,
  { sysctls }: OsSettingsStatus,
): Problem {
  if (!sysctls || sysctls.applied[key]?.trim() === value) return undefined;
  const reason = sysctls.errors[file] ?? "Talos has not set it";
  // A write error is not permanent: it may concern the previous value, if Talos has not retried
  // yet.
  return { reason, isPermanent: /^open .*no such file/.test(reason) && staticParameter.test(file) };
}

/** Lists the volumes, encryption keys, kernel modules and kernel parameters of a config. */
export function osSettingsIn(documents: Documents): OsSetting[] {
  const all = [
    ...volumesIn(documents),
    ...keysIn(documents),
    ...modulesIn(documents),
    ...parametersIn(documents),
  ];
  // As in Talos, a document overrides the legacy form of the same setting.
  return [...new Map(all.map((setting) => [setting.id, setting])).values()];
}

function volumesIn(documents: Documents): OsSetting[] {
  const ofDocuments = declaredVolumes.flatMap((name) =>
    [...readByDocument(documents, name)].map(([id, value]) => ({ key: volumeIdOf(id), value })),
  );
  const legacy = legacyVolumesIn(documents).map((value) => ({ key: value.id, value }));
  return [...ofDocuments, ...legacy].map((each) => ({
    kind: "volume",
    id: settingIdOf(each.key),
    ...each,
  }));
}

function keysIn(documents: Documents): OsSetting[] {
  return [...volumeKeysIn(documents)].map(([key, value]) => {
    const slots = value.map(slotOf);
    return { kind: "volume", id: `encryption keys of ${key}`, key, value, slots };
  });
}

function modulesIn(documents: Documents): OsSetting[] {
  return readAll(documents, "kernelModules").map((module) => {
    const key = String(valueAt(module, "name"));
    const value = valueAt(module, "parameters") ?? [];
    return { kind: "module", id: `module ${key.replaceAll("-", "_")}`, key, value };
  });
}

function parametersIn(documents: Documents): OsSetting[] {
  return parameterSources.flatMap(({ label, setting, root }) =>
    readAll(documents, setting)
      .flatMap((parameters) => Object.entries(parameters ?? {}))
      .map(
        ([name, value]): OsSetting => ({
          kind: "sysctl",
          id: `${label} ${name}`,
          key: `${root}.${name}`,
          value: String(value).trim(),
          file: `/${toPath(root)}/${toPath(name)}`,
        }),
      ),
  );
}

/**
 * Converts a sysctl name to a relative file path. As in sysctl.d(5): if the first separator is a
 * dot, dots and slashes are swapped.
 */
function toPath(name: string): string {
  if (/^[^.]*\//.test(name)) return name;
  return name.replace(/[./]/g, (separator) => (separator === "." ? "/" : "."));
}
