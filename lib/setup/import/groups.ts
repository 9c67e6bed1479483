/** Turns the sets of nodes that share settings into named groups. */
import { dnsLabel } from "../../util/strings.ts";

/** Hostnames by group name. A node's groups apply in this order. */
export type Groups = ReadonlyMap<string, readonly string[]>;

/** A value that some nodes need in addition to the layers of their roles. */
export interface SharedValue {
  readonly hostnames: readonly string[];
  /** Such as `network` or `volumes`. */
  readonly topic: string;
}

/**
 * Returns one group for each set of nodes that shares a value, the largest first. Its name is the
 * one that the stack already has for these nodes, or else their hostnames' prefix or a topic.
 *
 * @param all - The hostnames of all nodes.
 */
export function nameGroups(
  values: readonly SharedValue[],
  all: readonly string[],
  existing: Groups,
): Groups {
  const keyOf = (hostnames: readonly string[]) => hostnames.toSorted().join();
  const sets = [...Map.groupBy(values, ({ hostnames }) => keyOf(hostnames)).values()]
    .flatMap((shared) => shared.slice(0, 1))
    .sort((a, b) => b.hostnames.length - a.hostnames.length);

  const groups = new Map<string, readonly string[]>();
  for (const { hostnames, topic } of sets) {
    const [kept] = [...existing].find(([, members]) => keyOf(members) === keyOf(hostnames)) ?? [];
    const stem = prefixOf(hostnames, all) ?? topic;
    let name = stem;
    for (let count = 2; groups.has(name) || existing.has(name); count++) name = `${stem}-${count}`;
    groups.set(kept ?? name, hostnames);
  }
  return groups;
}

/** Returns `gpu` for `gpu-1` and `gpu-2`, unless another node's name also starts with it. */
function prefixOf(hostnames: readonly string[], all: readonly string[]): string | undefined {
  const prefix = hostnames[0]?.replace(/-[^-]*$|\d+$/, "") ?? "";
  const matches = all.filter((hostname) => hostname.startsWith(prefix));
  const isExact =
    matches.length === hostnames.length && matches.every((each) => hostnames.includes(each));
  return isExact && prefix.length > 1 && dnsLabel.test(prefix) ? prefix : undefined;
}

/** Returns the names of a node's groups. */
export const groupsOf = (groups: Groups, hostname: string) =>
  [...groups].filter(([, members]) => members.includes(hostname)).map(([name]) => name);

/** Returns the groups that the entries of a stack file name. */
export function groupsIn(
  nodes: readonly { hostname: string; groups?: readonly string[] }[],
): Groups {
  const names = new Set(nodes.flatMap(({ groups = [] }) => groups));
  const membersOf = (name: string) =>
    nodes.filter(({ groups }) => groups?.includes(name)).map(({ hostname }) => hostname);
  return new Map([...names].map((name) => [name, membersOf(name)]));
}
