/** The volumes that a config asks for, as Talos 1.14.1 derives them in `volumeconfig`. */
import type { Json, MachineConfig } from "./machine-config.ts";

/** The bytes in a mebibyte. */
export const MiB = 2 ** 20;
/** The bytes in a gibibyte. */
export const GiB = 2 ** 30;

/** What Talos needs to find a volume, or to create it. */
export interface VolumeSpec {
  readonly id: string;
  readonly type: "partition" | "disk" | "directory";
  /** A CEL expression. */
  readonly selector: string;
  /** An entry of `machine.disks` has no label, and is found by its disk and its number. */
  readonly legacy?: { readonly device: string; readonly number: number };
  /** Talos creates the volumes of a lower wave first. */
  readonly wave: number;
  readonly minBytes: number;
  /** For example `10GiB`, `50%` or `-1GB`. */
  readonly maxSize?: string | number;
  readonly grows: boolean;
  /** A raw volume has none. */
  readonly filesystem?: string;
  readonly encryption?: Json;
  readonly mountPath?: string;
}

const unitOf = (name: string) =>
  (name.includes("i") ? 1024 : 1000) ** ("kmgt".indexOf(name[0]?.toLowerCase() ?? " ") + 1);

/** Converts a size. A percentage or a negative size refers to the `available` bytes. */
export function bytesOf(size: string | number, available = Infinity): number {
  const [, minus, amount, unit = ""] = /^(-?)([\d.]+) ?(.*)$/.exec(String(size)) ?? [];
  const bytes = Math.floor(Number(amount) * (unit === "%" ? available / 100 : unitOf(unit)));
  return minus && available < Infinity ? available - bytes : bytes;
}

function specOf(id: string, document: Json, defaults: Partial<VolumeSpec> = {}): VolumeSpec {
  const { diskSelector, minSize, maxSize, grow } = document?.provisioning ?? {};
  return {
    id,
    type: document?.volumeType ?? "partition",
    wave: 0,
    ...defaults,
    selector: diskSelector?.match ?? defaults.selector ?? "false",
    minBytes: minSize ? bytesOf(minSize) : (defaults.minBytes ?? 100 * MiB),
    maxSize: maxSize ?? defaults.maxSize,
    grows: grow ?? defaults.grows ?? document?.volumeType === "disk",
    filesystem: document?.filesystem?.type ?? defaults.filesystem,
    encryption: document?.encryption ?? defaults.encryption,
  };
}

function systemSpecsOf(config: MachineConfig): VolumeSpec[] {
  const documentOf = (id: string) => config.ofKind("VolumeConfig").find(({ name }) => name === id);
  const system = (id: string, defaults: Partial<VolumeSpec>) =>
    specOf(id, documentOf(id), {
      wave: -1,
      selector: "system_disk",
      filesystem: "xfs",
      encryption: config.machine.systemDiskEncryption?.[id.toLowerCase()],
      ...defaults,
    });
  const type = documentOf("ETCD")?.provisioning ? "partition" : "directory";
  return [
    system("STATE", { maxSize: 100 * MiB }),
    system("EPHEMERAL", { minBytes: 2 * GiB, grows: true, mountPath: "/var" }),
    system("ETCD", { type, mountPath: "/var/lib/etcd" }),
  ];
}

const legacySpecsOf = ({ device, partitions = [] }: Json): VolumeSpec[] =>
  partitions.map(({ size, mountpoint }: Json, index: number) =>
    specOf(`${device}-${index + 1}`, undefined, {
      legacy: { device, number: index + 1 },
      selector: `disk.dev_path == '${device}' || '${device}' in disk.symlinks`,
      wave: 1_000_000 + index,
      minBytes: bytesOf(size ?? MiB),
      maxSize: size,
      filesystem: "xfs",
      mountPath: mountpoint,
    }),
  );

/** Talos's `CompareVolumeConfigs`. */
function compare(a: VolumeSpec, b: VolumeSpec): number {
  const limitOf = ({ maxSize }: VolumeSpec) =>
    Math.min(maxSize ? bytesOf(maxSize) : Infinity, Number.MAX_SAFE_INTEGER);
  return (
    a.wave - b.wave ||
    Number(a.grows) - Number(b.grows) ||
    limitOf(a) - limitOf(b) ||
    (a.id < b.id ? -1 : 1)
  );
}

const specsByConfig = new WeakMap<MachineConfig, VolumeSpec[]>();

/** Lists a config's volumes in the order in which Talos sets them up. */
export function volumeSpecsOf(config: MachineConfig): readonly VolumeSpec[] {
  const specs =
    specsByConfig.get(config) ??
    [
      ...systemSpecsOf(config),
      ...(config.machine.disks ?? []).flatMap(legacySpecsOf),
      ...config
        .ofKind("UserVolumeConfig")
        .map((each) =>
          specOf(`u-${each.name}`, each, { filesystem: "xfs", mountPath: `/var/mnt/${each.name}` }),
        ),
      ...config.ofKind("RawVolumeConfig").map((each) => specOf(`r-${each.name}`, each)),
      ...config
        .ofKind("SwapVolumeConfig")
        .map((each) => specOf(`s-${each.name}`, each, { filesystem: "swap" })),
    ].sort(compare);
  specsByConfig.set(config, specs);
  return specs;
}

/** Why Talos cannot set up a volume, in Talos's words. */
export class VolumeError extends Error {}

const selectors = new Map<string, (variables: object) => boolean>();

/**
 * Evaluates a selector, by translating the usual forms of CEL into JavaScript.
 *
 * @param isSystemDisk - Undefined where Talos does not define `system_disk`.
 */
export function matches(selector: string, disk: object, isSystemDisk?: boolean): boolean {
  const evaluate = selectors.get(selector) ?? compile(selector);
  selectors.set(selector, evaluate);
  const glob = (pattern: string, text: string) =>
    new RegExp(`^${pattern.replaceAll("*", ".*").replaceAll("?", ".")}$`).test(text);
  const systemDisk = () => {
    if (isSystemDisk !== undefined) return isSystemDisk;
    throw new VolumeError("error evaluating disk locator: no such attribute(s): system_disk");
  };
  return evaluate({ disk, glob, systemDisk });
}

function compile(selector: string): (variables: object) => boolean {
  const code = selector
    .replaceAll(/\b(\d+)u\b/g, "$1")
    .replaceAll(/\b[kKMGT]i?B\b/g, (unit) => String(unitOf(unit)))
    .replaceAll(/('[^']*'|"[^"]*") in ([\w.]+)/g, "$2.includes($1)")
    .replaceAll(".contains(", ".includes(")
    .replaceAll(".matches(", ".match(")
    .replaceAll("system_disk", "systemDisk()");
  return new Function("{ disk, glob, systemDisk }", `return !!(${code})`) as never;
}
