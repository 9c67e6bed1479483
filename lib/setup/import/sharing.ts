/** Decides which values may go in a shared patch folder, which also applies to future nodes. */
import { isDeepStrictEqual } from "node:util";
import { factAbout, isWithin, type KeyPath, overlaps } from "../../machine-config/lookup.ts";
import { stringsIn } from "../../util/values.ts";

/** What a node's entry in the stack file sets. */
export const entrySettings = [
  "hostname",
  "installerImage",
  "installDevice",
  "installDiskSelector",
] as const;

/**
 * Whether a value, which is undefined for a deletion, must stay in a node's own patch folder. If it
 * were shared, it would override or delete a part of a later node's entry in the stack file.
 */
export const isNodeIdentity = (path: KeyPath, value: unknown) =>
  entrySettings.some((name) => overlaps(path, name)) ||
  (isWithin(path, "automaticHostname") && value !== undefined);

/** Whether a value is probably specific to one machine, such as a disk or a MAC address. */
export const isHardware = (path: KeyPath, value: unknown) =>
  factAbout(path, "hardware") || /\b(mac\(|link\.)/.test(JSON.stringify(value ?? ""));

/** Whether a value has a node's name, as in `c1`, `c1.example.org` or `TS_HOSTNAME=c1`. */
export const hasHostname = (value: unknown, hostname: string) =>
  stringsIn(value).some((text) => new RegExp(String.raw`(^|=)${hostname}($|[.\s])`).test(text));

/** Whether a value suits only control plane nodes. Used if there is no worker to compare with. */
export const isForControlPlane = (path: KeyPath, value: unknown) =>
  factAbout(path, "forControlPlane") ||
  /node-role\.kubernetes\.io\/(control-plane|master)/.test(path.join(".")) ||
  JSON.stringify(value ?? "").includes('"vip":');

/**
 * Returns the value that all nodes have, or that most nodes of each role have. The others then
 * override it. A majority is more than half, and at least three.
 */
export function commonValue(
  values: readonly { role: string; value: unknown }[],
): { value: unknown } | undefined {
  const [first, ...others] = [...Map.groupBy(values, ({ role }) => role).values()].map((peers) =>
    peers.find(({ value }) => {
      const count = peers.filter((peer) => isDeepStrictEqual(peer.value, value)).length;
      const isMajority = value !== undefined && count > Math.max(2, peers.length / 2);
      return count === peers.length || isMajority;
    }),
  );
  const agree = others.every((other) => other && isDeepStrictEqual(other.value, first?.value));
  return agree ? first : undefined;
}

/** Returns the items with which all of these lists start, if they are lists and there are any. */
export function commonStart(values: readonly unknown[]): { value: unknown[] } | undefined {
  if (!values.every(Array.isArray)) return undefined;
  const [first = []] = values;
  const end = first.findIndex(
    (item, index) => !values.every((list) => isDeepStrictEqual(list[index], item)),
  );
  const value = end < 0 ? first : first.slice(0, end);
  return value.length > 0 ? { value } : undefined;
}
