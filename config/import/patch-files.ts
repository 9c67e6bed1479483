/** The patches of a layer as files, one for each topic. */
import { Document, isScalar, visit } from "yaml";
import type { Patch } from "../patches.ts";
import { isMapping } from "../yaml.ts";

/** The first that fits. What stands in the machine config itself is found by its two upper keys. */
const topics: readonly (readonly [places: RegExp, topic: string])[] = [
  [
    /^machine\.network|^(Link|Bond|VLAN|Bridge|Dummy|DHCP|Layer2|HCloudVIP|Resolver|Hostname|StaticHost|Wireguard|Ethernet|Rout|VRF|Network)/,
    "network",
  ],
  [/^machine\.(disks|systemDiskEncryption)|Volume|Swap|Disk|Trim|LVM|RAID/, "storage"],
  [/^cluster|^machine\.(kubelet|node|pods)|^Kube/, "kubernetes"],
  [/./, "machine"],
];
const topicOf = (place: string) => topics.find(([places]) => places.test(place))?.[1] as string;

/** Returns patches whose file is below the folder of patches. */
export function patchFiles(folder: string, documents: readonly object[]): Patch[] {
  // Talos does not keep them in their order, and a second import is to be a short diff.
  const idOf = (document: object) =>
    "kind" in document ? [document.kind, "name" in document ? document.name : ""].join(" ") : "";
  const ordered = documents.toSorted((one, other) => idOf(one).localeCompare(idOf(other), "en"));
  const parts = ordered.flatMap((document) =>
    "kind" in document ? [[topicOf(String(document.kind)), document] as const] : split(document),
  );
  return [...Map.groupBy(parts, ([topic]) => topic)].sort().map(([topic, own]) => ({
    file: `${folder}/${topic}.yaml`,
    text: own.map(([, document]) => textOf(document)).join("---\n"),
  }));
}

/** A patch of the machine config itself, by topics. */
function split(document: object): (readonly [string, object])[] {
  const byTopic = new Map<string, Record<string, Record<string, unknown>>>();
  for (const [section, content] of Object.entries(document)) {
    for (const [key, value] of Object.entries(isMapping(content) ? content : {})) {
      const topic = topicOf(`${section}.${key}`);
      const patch = byTopic.get(topic) ?? {};
      byTopic.set(topic, { ...patch, [section]: { ...patch[section], [key]: value } });
    }
  }
  return [...byTopic];
}

function textOf(content: object): string {
  const document = new Document(content, { aliasDuplicateObjects: false });
  visit(document, {
    Pair(_, { key, value }) {
      if (isScalar(key) && key.value === "permissions" && isScalar(value))
        Object.assign(value, { format: "OCT" });
    },
  });
  return document.toString({ lineWidth: 0 });
}
