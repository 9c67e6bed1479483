/** Parses what talosctl prints. */

import { posix } from "node:path";
import { hostOf } from "../../util/address.ts";
import { parseDuration } from "../../util/duration.ts";
import { ClientError, type FailureKind } from "../../util/errors.ts";
import { removeLineBreaks } from "../../util/lines.ts";
import { redacted } from "../../util/redact.ts";
import {
  type Disk,
  type DiskContent,
  type EtcdMember,
  type EtcdStatus,
  type ExistingInstallation,
  type FileEntry,
  type HardwareIds,
  type MachineConfigs,
  type Partition,
  plainSchematic,
  type Service,
} from "./api.ts";

/** A resource, as `talosctl get -o json` prints it. */
export interface Resource<T> {
  /** The node's address, as it was passed to talosctl. */
  readonly node: string;
  readonly metadata: { readonly id: string; readonly version: string; readonly created?: string };
  readonly spec: T;
}

/** The spec of an installed system extension, from `talosctl get extensions`. */
export interface ExtensionSpec {
  readonly metadata: {
    readonly name: string;
    readonly version: string;
    readonly extraInfo?: string;
  };
}

const splitResources = (output: string) =>
  output.split(/^(?=\{$)/m).filter((document) => document.trim() !== "");

/** The field that holds a YAML document, by resource type: the config, and the schematic. */
const documentFields: Record<string, string> = { machineconfig: "spec", extensions: "extraInfo" };

/**
 * Parses the concatenated JSON documents that `talosctl get <type> -o json` prints. Each string is
 * put on one line (util/lines.ts), except for a YAML document.
 */
export const readResources = <T>(output: string, type: string): Resource<T>[] =>
  splitResources(output).map((text) => removeLineBreaks(JSON.parse(text), documentFields[type]));

/** Selects one node's documents from the output of `talosctl get -o json`. */
export const selectResources = (output: string, address: string) =>
  splitResources(output)
    .filter((document) => JSON.parse(document).node === address)
    .join("");

const linesStartingWith = (output: string, prefix: string) =>
  output
    .split("\n")
    .filter((line) => line.startsWith(prefix))
    .map((line) => `${line}\n`)
    .join("");

/** Selects one node's lines from the output of `talosctl logs`. */
export const selectLog = (output: string, address: string) =>
  linesStartingWith(output, `${address}: `);

/** Selects the heading and one node's rows from a table whose first column is NODE. */
export function selectRows(output: string, address: string): string {
  const rows = linesStartingWith(output, `${address}   `);
  return rows && output.slice(0, output.indexOf("\n") + 1) + rows;
}

/**
 * Reads a table with a heading. The last column may be empty, and takes the rest of its line.
 *
 * Cells are split at talosctl's padding of three or more spaces. Their offsets mean nothing,
 * because talosctl aligns the rows of a node that answers late on their own.
 *
 * @param optional - For each other column that may be empty, a pattern that matches its values and
 * not those of the cell that would follow.
 */
function readTable(
  output: string,
  optional: Readonly<Record<string, RegExp>> = {},
): Record<string, string>[] {
  const [columns = [], ...rows] = output
    .split("\n")
    .filter((line) => line.trim() !== "")
    .map((line) => line.trim().split(/ {3,}/));
  return rows.map((cells) => {
    const entries = columns.map((column, index) => {
      if (index === columns.length - 1) return [column, cells.join(" ")];
      const isEmpty = optional[column]?.test(cells[0] ?? "") === false;
      return [column, isEmpty ? "" : (cells.shift() ?? "")];
    });
    return Object.fromEntries(entries);
  });
}

/** Parses the output of `talosctl service` for one node. */
export function readServices(output: string): Service[] {
  const rows = readTable(output);
  // In talosctl 1.13, a service's last event can continue on further lines.
  return rows
    .filter((row) => row.SERVICE && row.NODE === rows[0]?.NODE)
    .map((row) => {
      const { SERVICE: name = "", STATE: state = "", HEALTH: health } = row;
      const failing = health === "Fail";
      // Talos records an event when the result of a health check changes, and not for each check.
      const age = parseDuration(row["LAST CHANGE"]?.replace(/ ago$/, "") ?? "");
      return {
        name,
        state,
        healthy: health === "OK",
        failing,
        ...(failing && { failingSeconds: age }),
        lastEvent: row["LAST EVENT"],
      };
    });
}

/** Returns the names that `talosctl list` prints for one node. The directory itself is ".". */
export function readListing(output: string): string[] {
  // talosctl 1.13 prints a table, and 1.14 only the names.
  if (/^NODE {3,}NAME\n/.test(output)) return readTable(output).map(({ NAME = "" }) => NAME);
  return output.split("\n").filter((name) => name !== "");
}

/**
 * Parses the output of `talosctl list --long` for one directory, without the directory itself.
 *
 * @throws {ClientError} If a row has an unknown format.
 */
export function readLongListing(output: string): FileEntry[] {
  // NODE, MODE, UID, GID, SIZE(B), LASTMOD, a LABEL if SELinux has one, and NAME.
  const row = /^\S* +(\S+) +\d+ +\d+ +(\d+) +\w+ +\d+ (?:\d+ )?[\d:]+ +(?:\S+:\S+ {3,})?(.+)$/;
  const lines = output.split("\n").filter((line) => line !== "");
  const entries = lines.slice(1).map((line): FileEntry => {
    const [, mode = "", bytes, name] = row.exec(line) ?? [];
    if (!name) throw new ClientError("unavailable", "talosctl lists files in an unknown format");
    // Go writes the type, and the setuid, setgid and sticky bits, before the permissions.
    const isFile = /^[-ugt]+$/.test(mode.slice(0, -9));
    const type = mode.startsWith("d") ? "directory" : isFile ? "file" : "other";
    return { name, type, bytes: Number(bytes) };
  });
  required(entries[0], "files");
  return entries.filter(({ name }) => name !== ".");
}

/** Returns the bytes that `talosctl usage` reports for one path. Version 1.13 adds the node. */
export const readUsage = (output: string) =>
  Number(required(/(?:^| )(\d+) {3,}\S.*\n$/m.exec(output)?.[1], "disk usage"));

/**
 * Parses the server versions in the output of `talosctl version`.
 *
 * @throws {ClientError} If a node appears twice. talosctl 1.13 prints a node's line breaks as they
 *   are, so one node can add an entry for another.
 */
export function readVersions(output: string): { node: string; version: string }[] {
  const servers = output
    .split(/^Server:$/m)
    .slice(1)
    .join("");
  const versions = [...servers.matchAll(/\n(?:\tNODE: +(\S+)\n)?\tTag: +(\S*)/g)].map(
    ([, node = "", version = ""]) => ({ node, version }),
  );
  if (new Set(versions.map(({ node }) => node)).size < versions.length)
    throw new ClientError("unavailable", "talosctl reports two versions for one node");
  return versions;
}

const isEtcdId = (text: string) => /^[0-9a-f]{16}$/.test(text);
const isBoolean = (text = "") => text === "true" || text === "false";

/**
 * Parses the output of `talosctl etcd members`.
 *
 * @throws {ClientError} If a row lacks a required column.
 */
export function readEtcdMembers(output: string): EtcdMember[] {
  // A member that has never started has neither a name nor client URLs.
  return readTable(output, { HOSTNAME: /^[^/]+$/, "CLIENT URLS": /:\/\// }).map((row) => {
    const { ID: id = "", HOSTNAME: hostname = "", "PEER URLS": peers = "", LEARNER: learner } = row;
    const peer = URL.parse(peers.split(",")[0] ?? "");
    if (!isEtcdId(id) || !isBoolean(learner) || !peer)
      throw new ClientError("unavailable", "talosctl lists etcd's members in an unknown format");
    return { id, hostname, address: hostOf(peer), learner: learner === "true" };
  });
}

/**
 * Parses the output of `talosctl etcd status`.
 *
 * @throws {ClientError} If a row lacks a required column.
 */
export function readEtcdStatuses(output: string): { node: string; status: EtcdStatus }[] {
  // etcd reports no storage version before 3.6.
  const version = /^\d+\.\d+\S*$/;
  return readTable(output, { PROTOCOL: version, STORAGE: version }).map((row) => {
    const { NODE: node = "", MEMBER: memberId = "", LEADER: leader = "", ERRORS: errors } = row;
    if (!isEtcdId(memberId) || !isEtcdId(leader) || !isBoolean(row.LEARNER) || errors === undefined)
      throw new ClientError("unavailable", "talosctl reports etcd's status in an unknown format");
    // An ID of all zeros means that there is no leader.
    const leaderId = /^0+$/.test(leader) ? undefined : leader;
    return {
      node,
      status: { memberId, leaderId, errors, storageVersion: row.STORAGE || undefined },
    };
  });
}

interface VolumeStatus {
  phase?: string;
  location?: string;
  mountSpec?: { targetPath?: string; parentId?: string };
}

/** Lists the volumes that have a block device. */
export function readPartitions(volumes: readonly Resource<VolumeStatus>[]): Partition[] {
  const mountSpecs = new Map(volumes.map(({ metadata, spec }) => [metadata.id, spec.mountSpec]));
  // A path is relative to the parent volume. Its ID is a name such as EPHEMERAL, or its own path.
  const mountPathOf = (id: string): string | undefined => {
    const { targetPath, parentId } = mountSpecs.get(id) ?? {};
    const parentPath = parentId ? (mountPathOf(parentId) ?? parentId) : "";
    return targetPath ? posix.resolve("/", parentPath, targetPath) : undefined;
  };
  return volumes.flatMap(({ metadata: { id }, spec: { location, phase } }) => {
    const mountPath = phase === "ready" ? mountPathOf(id) : undefined;
    return location ? [{ label: id, device: location, mountPath }] : [];
  });
}

/** Returns the schematic ID among a node's extensions. Empty for a custom image without one. */
export function schematicIn(extensions: readonly Resource<ExtensionSpec>[]): string {
  // Sidero Labs' own installer image names no schematic, and is equivalent to the empty one.
  if (extensions.length === 0) return plainSchematic;
  return (
    extensions.find(({ spec }) => spec.metadata.name === "schematic")?.spec.metadata.version ?? ""
  );
}

/** Classifies talosctl's error, and strips the layers that gRPC wraps it in. */
export function toClientError(output: string): ClientError {
  const message = output
    .replace(/rpc error: code = \w+ desc = /g, "")
    .replace(
      /connection error: desc = "transport: .*?((connection|no route|network|i\/o)[^":]*)"/g,
      "$1",
    )
    .replace(/\s+/g, " ");
  return new ClientError(kindOf(output), message);
}

function kindOf(output: string): FailureKind {
  // "unavailable" means temporary: the request can succeed once the other operation has ended.
  if (/already in progress/.test(output)) return "unavailable";
  // talosctl 1.15 no longer falls back to the image API that Talos had up to 1.12.
  if (output.includes("unknown service machine.ImageService")) return "unsupported";
  // A worker denies a request for another node, whichever version of Talos it runs.
  if (output.includes("no request forwarding")) return "unavailable";
  // `talosctl get` first asks for the version, which Talos 1.12 does not tell in maintenance mode.
  if (/getting server version: .*code = (PermissionDenied|Unimplemented)/.test(output))
    return "unsupported";
  if (/code = (InvalidArgument|FailedPrecondition)/.test(output)) return "rejected";
  if (/upgrade failed with exit code|error pulling upgrade image/.test(output)) return "rejected";
  if (/unknown (certificate )?authority|certificate required|bad certificate/.test(output))
    return "untrusted";
  return /x509:|tls:/.test(output) ? "certificate" : "unavailable";
}

/** Describes the local, writable disks, by WWID or serial number. */
export function describePhysicalDisks(disks: readonly Disk[]): Record<string, string> {
  // Linux also lists attached network volumes as disks.
  const physical = disks.filter(
    (disk) =>
      (disk.wwid || disk.serial) &&
      !disk.readonly &&
      !disk.cdrom &&
      !/virtual|session/.test(disk.bus_path ?? ""),
  );
  return Object.fromEntries(
    physical.map(({ wwid, serial = "", dev_path, model = "" }) => [
      wwid || serial,
      `${dev_path} (${model} ${serial})`,
    ]),
  );
}

/** A disk or partition, from `talosctl get discoveredvolumes`. `name` is the filesystem's type. */
export interface DiscoveredVolume {
  partitionLabel?: string;
  partition_label?: string;
  name?: string;
  parent?: string;
  label?: string;
  uuid?: string;
  partition_uuid?: string;
  size?: number;
}

/** Parses the output of `talosctl get discoveredvolumes`. */
export const readDiskContents = (volumes: readonly Resource<DiscoveredVolume>[]): DiskContent[] =>
  volumes.map(({ metadata, spec }) => ({
    device: `/dev/${metadata.id}`,
    parent: spec.parent && `/dev/${spec.parent}`,
    label: spec.partition_label ?? spec.label,
    format: spec.name,
    uuid: spec.partition_uuid ?? spec.uuid,
    bytes: spec.size,
  }));

/** Describes the Talos installation on a machine's disk, based on its partition labels. */
export function readInstallation(
  volumes: readonly Resource<DiscoveredVolume>[],
  talosVersion: string,
): ExistingInstallation {
  const labelled = (...labels: string[]) =>
    volumes.filter(({ spec }) =>
      labels.includes(spec.partitionLabel ?? spec.partition_label ?? ""),
    );
  return {
    talosVersion,
    disk: required(labelled("META", "BOOT", "EFI")[0]?.spec.parent, "system disk"),
    dataPartition: labelled("EPHEMERAL", "ETCD")[0]?.metadata.id,
    bootable: labelled("BOOT", "EFI").every(({ spec }) => spec.name),
  };
}

type NodeFilter = <T extends { node: string }>(answers: readonly T[]) => T[];

/**
 * Builds one result per address from the output of a call to several nodes. `build` receives a
 * filter that keeps only the current node's entries.
 */
export function perNode<R>(addresses: readonly string[], build: (forNode: NodeFilter) => R): R[] {
  return addresses.map((address) =>
    build((answers) => answers.filter(({ node }) => addresses.length === 1 || node === address)),
  );
}

/** Picks the active and the persisted config from `talosctl get machineconfig`. */
export function configsIn(resources: readonly Resource<string>[]): MachineConfigs {
  const byId = new Map(resources.map(({ metadata, spec }) => [metadata.id, spec]));
  const active = required(byId.get("v1alpha1"), "machine config");
  return { active, persisted: byId.get("persistent") ?? active };
}

/** Returns a value, or throws a retryable `ClientError` if it is missing or empty. */
export function required<T>(value: T | undefined, what: string): T {
  if (!value) throw new ClientError("unavailable", `Talos has not reported its ${what} yet`);
  return value;
}

/** Returns the schematic's YAML, which Image Factory stores in a virtual extension. */
export const schematicTextIn = (extensions: readonly Resource<ExtensionSpec>[]) =>
  extensions.find(({ spec }) => spec.metadata.name === "schematic")?.spec.metadata.extraInfo;

/** Returns a node's CPU architecture from the output of `talosctl version`. */
export const parseServerArch = (output: string) =>
  /^Server:.*OS\/Arch:\s+linux\/arm64/ms.test(output) ? "arm64" : "amd64";

/** Removes the excerpts of a config from an error of Talos. They may hold a part of a secret. */
export function withoutExcerpts(message: string): string {
  return (
    message
      // The YAML decoder quotes the first characters of a value.
      .replace(/`[^`]*\.\.\.`/g, redacted)
      // Up to Talos 1.13, refusing a live change comes with a diff of the configs.
      .replace(/\bdiff:[\s\S]*/i, `diff: ${redacted}`)
  );
}

/** The spec of a `LinkStatus`. `kind` is empty for a physical interface. */
export interface Link {
  readonly type: string;
  readonly kind: string;
  readonly hardwareAddr: string;
  readonly permanentAddr?: string;
}

/** The spec of `SystemInformation`, which Talos reads from SMBIOS. */
export interface SystemInformation {
  readonly serialnumber?: string;
  readonly uuid?: string;
}

/**
 * Extracts a machine's identifiers. It prefers permanent MAC addresses, because a bond or a config
 * replaces the current ones.
 */
export function readHardwareIds(
  links: readonly Link[],
  system: SystemInformation | undefined,
): HardwareIds {
  const macs = links
    .filter(({ type }) => type === "ether")
    .map(({ kind, permanentAddr, hardwareAddr }) => permanentAddr || (kind ? "" : hardwareAddr));
  return {
    macs: [...new Set(macs.filter(Boolean))],
    serial: system?.serialnumber?.trim() || undefined,
    uuid: system?.uuid || undefined,
  };
}
