/**
 * Works out which disks a config selects for the installation of Talos.
 *
 * @see `DiskMatchExpression` and `celenv.DiskLocator` in Talos's pkg/machinery
 */
import type { Disk } from "../clients/talos/api.ts";
import { CelError, compileSelector } from "../util/cel.ts";
import { attempt } from "../util/errors.ts";
import { matchesWildcard } from "../util/strings.ts";
import { isMapping } from "../util/values.ts";
import { documentsIn } from "./parse.ts";
import { readSetting } from "./read.ts";

/** A device's path, a CEL expression, or the fields of a legacy selector. */
export type DiskSelector = string | Readonly<Record<string, unknown>>;

/** Returns a config's selector. In the legacy form, a selector takes precedence over a device. */
export function diskSelectorIn(config: string): DiskSelector | undefined {
  const documents = documentsIn(config);
  const selector =
    readSetting(documents, "installDiskSelector") ?? readSetting(documents, "installDevice");
  return typeof selector === "string" || isMapping(selector) ? selector : undefined;
}

/**
 * Returns the matching disks. Talos installs on the first.
 *
 * @param systemDisk - The path of Talos's disk, for the selector of a volume.
 * @returns Undefined if phoebe cannot evaluate the selector.
 */
export async function selectDisks(
  selector: DiskSelector,
  disks: readonly Disk[],
  systemDisk?: string,
): Promise<Disk[] | undefined> {
  const matches = await matcherOf(selector, systemDisk);
  const results = disks.map(matches);
  return results.includes(undefined) ? undefined : disks.filter((_, index) => results[index]);
}

type Matcher = (disk: Disk) => boolean | undefined;

async function matcherOf(selector: DiskSelector, systemDisk?: string): Promise<Matcher> {
  if (typeof selector !== "string") return (disk) => matchesLegacy(selector, disk);
  // An expression may begin with a comment.
  if (!/^\/(?!\/)/.test(selector)) return celMatcher(selector, systemDisk);
  return ({ dev_path, symlinks = [] }) => [dev_path, ...symlinks].includes(selector);
}

const emptyDisk = {
  ...{ model: "", serial: "", modalias: "", wwid: "", uuid: "", firmware_version: "" },
  ...{ bus_path: "", sub_system: "", transport: "", pretty_size: "" },
  ...{ readonly: false, cdrom: false, rotational: false, symlinks: [], secondary_disks: [] },
};

const prefixes = ["k", "M", "G", "T", "P", "E"];

const units = Object.fromEntries(
  prefixes.flatMap((prefix, index) => [
    [`${prefix}B`, 1000n ** BigInt(index + 1)],
    [`${prefix.toUpperCase()}iB`, 1024n ** BigInt(index + 1)],
  ]),
);

async function celMatcher(expression: string, systemDisk?: string): Promise<Matcher> {
  const matches = await compileSelector(expression, {
    "glob(string, string): bool": matchesWildcard,
  });
  return (found) => {
    const disk = { ...emptyDisk, size: 0, io_size: 0, sector_size: 0, ...found };
    const isSystemDisk = found.dev_path === systemDisk;
    const result = attempt(() => matches({ ...units, disk, system_disk: isSystemDisk }));
    // Talos has validated the expression, so it fails there too, or uses what only Talos knows.
    return result instanceof CelError ? undefined : result === true;
  };
}

function matchesLegacy(selector: Readonly<Record<string, unknown>>, found: Disk) {
  const disk = { ...emptyDisk, ...found };
  if (disk.transport === "" || disk.readonly || disk.cdrom) return false;
  const types: Record<string, boolean> = {
    nvme: disk.transport === "nvme",
    sd: disk.transport === "mmc",
    hdd: disk.rotational,
    ssd: !disk.rotational,
  };
  const { uuid, wwid, model, serial, modalias, bus_path: busPath } = disk;
  const texts: Record<string, string> = { uuid, wwid, model, serial, modalias, busPath };

  const results = Object.entries(selector).map(([field, value]) => {
    if (field === "size") return matchesSize(String(value), disk.size ?? 0);
    if (field === "type") return types[String(value)];
    const text = texts[field];
    return text === undefined ? undefined : matchesWildcard(String(value), text);
  });
  return results.includes(undefined) ? undefined : results.every(Boolean);
}

/** @param condition - For example `>= 500GB` or `2 TiB`. */
function matchesSize(condition: string, size: number): boolean | undefined {
  const [, operator = "==", amount = ""] = /^([<>]=?|==)?(.*)$/s.exec(condition.trim()) ?? [];
  const limit = bytesOf(amount);
  if (limit === undefined) return undefined;
  if (size === limit) return operator.endsWith("=");
  return operator.startsWith(size < limit ? "<" : ">");
}

/** Parses a size such as `500GB` or `2 TiB`. Undefined for any other text, such as `50%`. */
export function bytesOf(size: string): number | undefined {
  const match = /^([\d.]+)\s*(?:([kmgtpe])(i?))?b?$/i.exec(size.replaceAll(",", "").trim());
  if (!match) return undefined;
  const [, amount, prefix = "", binary] = match;
  const power = prefixes.findIndex((each) => each.toLowerCase() === prefix.toLowerCase()) + 1;
  return Math.floor(Number(amount) * (binary ? 1024 : 1000) ** power);
}

/** Whether a volume is an ISO image, as on the stick from which a machine has booted Talos. */
export const isBootImage = ({ label, format }: { label?: string; format?: string }) =>
  format === "iso9660" || label?.startsWith("TALOS_") === true;
