/**
 * What patches have to say so that Talos renders the machine configs that run. Each setting is written once, in the
 * layer of all nodes that have it. Talos's rules for merging are not known here: where a rendered config shows that a
 * patch did not reach its aim, `retry` has it written in a stronger way.
 */
import { isDeepStrictEqual as equal } from "node:util";
import { diffTrees } from "../diff.ts";
import { normalizeDocuments } from "../machine-config.ts";
import type { Node } from "../schema.ts";
import { isMapping } from "../yaml.ts";

/** The documents of a machine config by kind and name. The machine config itself has neither. */
export type Documents = ReadonlyMap<string, unknown>;

/** A node's config as it runs, and as Talos makes it without patches. */
export interface ComparedNode extends Pick<Node, "hostname" | "role"> {
  readonly wanted: Documents;
  readonly made: Documents;
}

/** Values by their places: the document and the keys that lead to a value, one a line. Lists are one value. */
type Settings = Map<string, unknown>;

interface Said {
  /** What the layers before make of it, where that is the same for all nodes. */
  readonly before: unknown;
  /** Undefined where it is removed. */
  readonly value: unknown;
}

type Layer = Map<string, Said>;

const parentOf = (place: string) => place.slice(0, Math.max(0, place.lastIndexOf("\n")));
const isInside = (place: string, other: string) =>
  place === other || place.startsWith(`${other}\n`);
const removal = { $patch: "delete" };

export class Layers {
  readonly #nodes: readonly ComparedNode[];
  /** A worker's config without patches, where the cluster has no worker. */
  readonly #bareWorker: Documents | undefined;
  /** Places that are written as a whole. So are all documents that only patches make. */
  readonly #whole = new Set<string>();
  /** How often a place was written in vain, by its layer and place. */
  readonly #failures = new Map<string, number>();
  #layers = new Map<string, Layer>();

  constructor(nodes: readonly ComparedNode[], bareWorker: Documents | undefined) {
    this.#nodes = nodes;
    this.#bareWorker = bareWorker;
    for (const id of nodes.flatMap(({ wanted }) => [...wanted.keys()]))
      if (!nodes.some(({ made }) => made.has(id))) this.#whole.add(id);
  }

  /** The patches of each layer, by its folder. */
  documents(): Map<string, object[]> {
    const state = new Map(this.#nodes.map((node) => [node, this.#settingsIn(node.made)]));
    const wanted = new Map(this.#nodes.map((node) => [node, this.#settingsIn(node.wanted)]));
    const ofRole = (role: string) => this.#nodes.filter((node) => node.role === role);
    const folders: [string, readonly ComparedNode[]][] = [
      ["global", this.#nodes],
      ["controller", ofRole("controlplane")],
      ["worker", ofRole("worker")],
      ...this.#nodes.map((node): [string, ComparedNode[]] => [`nodes/${node.hostname}`, [node]]),
    ];
    this.#layers = new Map();
    for (const [folder, members] of folders) {
      const layer: Layer = new Map();
      const [states, aims] = [state, wanted].map((all) =>
        members.map((node) => all.get(node) as Settings),
      ) as [Settings[], Settings[]];
      for (const place of new Set(
        [...aims, ...states].flatMap((settings) => [...settings.keys()]),
      )) {
        const values = members.map(({ role }, index) => ({ role, value: aims[index]?.get(place) }));
        const isShared = !folder.startsWith("nodes/");
        if (isShared && !this.#belongs(folder, members, place, values[0]?.value)) continue;
        const common = isShared ? commonValue(values) : values[0];
        const before = states.map((settings) => settings.get(place));
        if (!common || before.every((one) => equal(one, common.value))) continue;
        if (common.value === undefined) {
          // An empty section that is filled needs no removal, and only what all have can be removed for all.
          if (
            before.includes(undefined) ||
            aims.some((aim) => [...aim.keys()].some((other) => isInside(other, place)))
          )
            continue;
          layer.set(highestUnused(place, aims), { before: before[0], value: undefined });
        } else
          layer.set(place, {
            before: before.every((one) => equal(one, before[0])) ? before[0] : undefined,
            value: common.value,
          });
        for (const settings of states) settings.set(place, common.value);
      }
      if (layer.size > 0) this.#layers.set(folder, layer);
    }
    return new Map(
      [...this.#layers].map(([folder, layer]) => [folder, this.#write(folder, layer)]),
    );
  }

  /** The places in which the rendered configs are not yet as they run, by hostname. */
  differences(rendered: ReadonlyMap<string, Documents>): Map<string, string[]> {
    const found = this.#nodes.map(({ hostname, wanted }): [string, string[]] => {
      const places = diffTrees(
        Object.fromEntries(normalizeDocuments(rendered.get(hostname) ?? new Map())),
        Object.fromEntries(normalizeDocuments(wanted)),
      ).map(({ path }) => this.#placeOf(path));
      return [hostname, [...new Set(places)]];
    });
    return new Map(found.filter(([, places]) => places.length > 0));
  }

  /** Has what did not lead to the same config written in another way. */
  retry(differences: ReadonlyMap<string, readonly string[]>): void {
    const failed = new Map<string, string>();
    for (const [hostname, places] of differences) {
      const { role } = this.#nodes.find((node) => node.hostname === hostname) as ComparedNode;
      const folders = [`nodes/${hostname}`, role === "worker" ? "worker" : "controller", "global"];
      for (const place of places) {
        const writers = folders.flatMap((folder) =>
          [...(this.#layers.get(folder) ?? [])]
            .filter(([said]) => isInside(said, place) || isInside(place, said))
            .map(([said]) => [`${folder}\n${said}`, said] as const),
        );
        const [key, said] = writers[0] ?? ["", place];
        failed.set(key, said);
      }
    }
    for (const [key, place] of failed) {
      const failures = (this.#failures.get(key) ?? 0) + 1;
      this.#failures.set(key, failures);
      // What no way of writing reaches is lost by a patch for what is around it.
      if (
        (failures > 2 || key === "") &&
        parentOf(place).split("\n").length > (place.startsWith("\n") ? 2 : 0)
      )
        this.#whole.add(parentOf(place));
    }
  }

  /** Has these documents written as a whole: a part of one may not be valid alone. Returns whether that is new. */
  writeWhole(message: string): boolean {
    const places = [...this.#layers.values()].flatMap((layer) => [...layer.keys()]);
    const ids = new Set(
      places
        .map((place) => place.split("\n", 1)[0] as string)
        .filter((id) => id && !this.#whole.has(id)),
    );
    const refused = [...ids].filter((id) => message.includes(id.split(" ", 1)[0] as string));
    for (const id of refused) this.#whole.add(id);
    return refused.length > 0;
  }

  /** The place of a path, or of its outermost ancestor that is written as a whole. */
  #placeOf(path: readonly string[]): string {
    const ancestors = path.map((_, index) => path.slice(0, index + 1).join("\n"));
    return ancestors.find((place) => this.#whole.has(place)) ?? path.join("\n");
  }

  #settingsIn(documents: Documents): Settings {
    const settings: Settings = new Map();
    const walk = (value: unknown, place: string): void => {
      const inner = isMapping(value) && !this.#whole.has(place) ? Object.entries(value) : [];
      // Older versions of Talos wrote empty sections, which say nothing. Deeper down an empty value can matter.
      const isEmptySection = /^(\n\w+){0,2}$/.test(place) && isMapping(value);
      if (inner.length === 0 && !isEmptySection) settings.set(place, value);
      for (const [key, one] of inner) walk(one, `${place}\n${key}`);
    };
    for (const [id, content] of documents) walk(content, id);
    return settings;
  }

  /** Whether a setting may be written for several nodes, where too few of them are there to show it. */
  #belongs(
    folder: string,
    members: readonly ComparedNode[],
    place: string,
    value: unknown,
  ): boolean {
    // A node that is added later has a name of its own.
    if (/^HostnameConfig|^\nmachine\nnetwork\nhostname/.test(place)) return false;
    if (members.length === 1 && isOfMachine(place, value)) return false;
    if (folder !== "global" || !this.#bareWorker) return true;
    const [id = "", section, key = ""] = place.split("\n");
    if (id === "")
      return (
        section !== "cluster" ||
        key in ((this.#bareWorker.get("") as { cluster: object }).cluster ?? {})
      );
    return this.#bareWorker.has(id) || (this.#whole.has(id) && !ofControlPlane.test(id));
  }

  #write(folder: string, layer: Layer): object[] {
    const [first, then] = [new Map<string, unknown>(), new Map<string, unknown>()];
    for (const [place, { before, value }] of layer) {
      const failures = this.#failures.get(`${folder}\n${place}`) ?? 0;
      const isLonger =
        Array.isArray(before) &&
        Array.isArray(value) &&
        equal(before, value.slice(0, before.length));
      // Talos adds to most lists.
      const written = isLonger && failures === 0 ? value.slice(before.length) : (value ?? removal);
      if (value !== undefined && before !== undefined && failures > (isLonger ? 1 : 0))
        put(first, place, removal);
      put(then, place, written);
    }
    return [...first.values(), ...then.values()] as object[];
  }
}

/** Documents that only patches make, and that would be wrong on a worker. */
const ofControlPlane = /^(Layer2VIP|HCloudVIP|Etcd|Kube(?!let|Node|Span|Prism|Network|Cluster))/;

/** What is about one machine: its network cards, disks and labels. */
function isOfMachine(place: string, value: unknown): boolean {
  return (
    /^\nmachine\n(node(Labels|Annotations|Taints)|disks|systemDiskEncryption|install|network\ninterfaces)/.test(
      place,
    ) ||
    /^(Link|Bond|VLAN|Bridge|Dummy|DHCP|Wireguard|Ethernet|UnattendedInstall|\w*Volume|Swap)|\n(labels|annotations|taints)\n/.test(
      place,
    ) ||
    /\b(mac\(|link\.)/.test(JSON.stringify(value ?? ""))
  );
}

/** What all of them have, or nearly all of each role: the others then say otherwise. */
function commonValue(
  values: readonly { role: string; value: unknown }[],
): { value: unknown } | undefined {
  const [first, ...others] = [...Map.groupBy(values, ({ role }) => role).values()].map((alike) =>
    alike.find(({ value }) => {
      const count = alike.filter((other) => equal(other.value, value)).length;
      return (
        count === alike.length || (value !== undefined && count > Math.max(2, alike.length / 2))
      );
    }),
  );
  return first && others.every((other) => other && equal(other.value, first.value))
    ? first
    : undefined;
}

/** The highest place around one that no config uses. */
function highestUnused(place: string, aims: readonly Settings[]): string {
  const parent = parentOf(place);
  const isTop = place.startsWith("\n") ? parent.split("\n").length < 3 : !place.includes("\n");
  if (isTop || aims.some((aim) => [...aim.keys()].some((other) => isInside(other, parent))))
    return place;
  return highestUnused(parent, aims);
}

/** Puts a value into the document that its place begins with. */
function put(documents: Map<string, unknown>, place: string, value: unknown): void {
  const [id = "", ...keys] = place.split("\n");
  const [kind, name] = id.split(" ");
  const identity = id ? { apiVersion: "v1alpha1", kind, ...(name ? { name } : {}) } : {};
  const last = keys.pop();
  if (last === undefined) return void documents.set(id, { ...identity, ...(value as object) });
  if (!documents.has(id)) documents.set(id, identity);
  let parent = documents.get(id) as Record<string, unknown>;
  for (const key of keys) {
    parent[key] ??= {};
    parent = parent[key] as Record<string, unknown>;
  }
  parent[last] = value;
}
