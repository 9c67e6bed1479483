/** Recognizes an edit that only moves etcd's settings between `cluster.etcd` and its documents. */
import { isDeepStrictEqual } from "node:util";
import { type Difference, diffTrees } from "../util/diff.ts";
import { isWithin, pathsOf } from "./lookup.ts";
import { toPem } from "./read.ts";

/** The settings that both forms have. */
const parts = [
  "etcdImage",
  "etcdFlags",
  "etcdAdvertisedSubnets",
  "etcdListenSubnets",
  "etcdCaCertificate",
  "etcdCaKey",
] as const;

/**
 * Whether the changes to etcd's settings leave etcd with the values that it has. A key that only
 * one form has counts as a new value.
 */
export function onlyMovesEtcd(changes: readonly Difference[]): boolean {
  const ofEtcd = changes.filter(({ path }) => isWithin(path, "etcd"));
  // A document that is added or removed is one change, whose path is only its kind.
  if (!ofEtcd.some(({ path }) => path.length === 1)) return false;
  const [before, after] = [valuesOf(ofEtcd, "before"), valuesOf(ofEtcd, "after")];
  // Without this, removing a document that has only defaults would look like a move.
  return before.has("etcdCaCertificate") && isDeepStrictEqual(before, after);
}

/** Returns the values on one side of the changes, by a name that is the same in both forms. */
function valuesOf(changes: readonly Difference[], side: "before" | "after") {
  const leaves = changes
    .flatMap((change) => diffTrees(undefined, change[side], change.path))
    .filter(({ path }) => !/^\w+\.(apiVersion|kind)$/.test(path.join(".")));
  return new Map(
    leaves.map(({ path, after: value }) => {
      const dotted = path.join(".");
      const part = parts.find((name) => isWithin(path, name));
      const prefix = part && pathsOf(part).find((each) => dotted.startsWith(each));
      const name = prefix ? part + dotted.slice(prefix.length) : dotted;
      return [name, isWithin(path, "etcdCa") ? toPem(value) : value];
    }),
  );
}
