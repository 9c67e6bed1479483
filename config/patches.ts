import { existsSync, readdirSync, readFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { stringify } from "yaml";
import { ConfigError, didYouMean, Errors, type Problem } from "./errors.ts";
import type { Cluster, Node } from "./schema.ts";
import { withoutSopsMetadata } from "./secrets.ts";
import { minorOf } from "./versions.ts";
import { parseDocuments } from "./yaml.ts";

/** A patch with the file that it was read from. */
export interface Patch {
  readonly file: string;
  readonly text: string;
}

/** The folders of a node's patches, in the order in which they are merged. Add a layer here. */
const layersOf = ({ role, hostname }: Pick<Node, "role" | "hostname">) => [
  "global",
  role === "controlplane" ? "controller" : "worker",
  `nodes/${hostname}`,
];

/** Reads the patches of all nodes, by hostname, in the order in which they are merged. */
export function readPatches(
  root: string,
  cluster: Cluster,
  installerImages: ReadonlyMap<string, string>,
): Map<string, Patch[]> {
  const { patches: folder = "", nodes } = cluster;
  if (!existsSync(join(root, folder))) {
    throw new ConfigError("configuration", [
      { path: "patches", value: folder, repair: "there is no such folder" },
    ]);
  }
  const files = (
    folder ? readdirSync(join(root, folder), { recursive: true, encoding: "utf8" }) : []
  )
    .filter((file) => /\.(ya?ml|json)$/.test(file))
    .sort();
  const layers = [...new Set(nodes.flatMap(layersOf)), "worker"];
  const problems = files.flatMap((file): Problem[] => {
    if (file.endsWith(".json"))
      return [{ path: join(folder, file), repair: "a patch is a YAML file" }];
    // A node's entry may be commented out until its machine returns.
    if (layers.includes(layerOf(file)) || /^nodes\/[^/]+$/.test(layerOf(file))) return [];
    const hint = didYouMean(layerOf(file), layers, `; there are ${layers.join(", ")}`);
    return [{ path: join(folder, file), repair: `no node takes patches from this folder${hint}` }];
  });
  if (problems.length > 0) throw new ConfigError("patches", problems);
  const errors = new Errors();
  const used = files.filter((file) => layers.includes(layerOf(file)));
  const read = used.flatMap((file) => errors.read(() => readPatch(root, join(folder, file))) ?? []);
  errors.throwIfAny();
  return new Map(
    nodes.map((node) => {
      const own = {
        file: `the patch that ${node.hostname}'s entry makes`,
        text: basePatch(cluster, node, installerImages.get(node.hostname) ?? ""),
      };
      const layered = layersOf(node).flatMap((layer) =>
        read.filter(({ file }) => dirname(file) === join(folder, layer)),
      );
      return [node.hostname, [own, ...layered]];
    }),
  );
}

/** A file's patch, or none where everything is commented out: talosctl refuses that. */
function readPatch(root: string, file: string): Patch[] {
  const text = withoutSopsMetadata(readFileSync(join(root, file), "utf8"));
  const saysNothing = parseDocuments(file, text).every(
    ({ content }) => Object.keys(content ?? {}).length === 0,
  );
  return saysNothing ? [] : [{ file, text }];
}

const layerOf = (file: string) => file.slice(0, Math.max(0, file.lastIndexOf("/")));

/** Folders of nodes that are not declared. */
export function patchWarnings(root: string, { patches, nodes }: Cluster): Problem[] {
  if (patches === undefined) return [];
  const folder = join(patches, "nodes");
  const hostnames = nodes.map(({ hostname }) => hostname);
  const unused = existsSync(join(root, folder))
    ? readdirSync(join(root, folder)).filter((name) => !hostnames.includes(name))
    : [];
  return unused.map((name) => ({
    path: join(folder, name),
    repair: `no node is called ${name}${didYouMean(name, hostnames)}`,
  }));
}

/**
 * What the stack file itself says about a node. It comes first, so that a patch can still say otherwise.
 * Talos's own CNI, kube-proxy and CoreDNS are off: they would run beside what releases bring.
 */
export function basePatch(cluster: Cluster, node: Node, image: string): string {
  const documents =
    minorOf(cluster.talosContract) < minorOf("v1.14")
      ? olderDocuments(cluster, node, image)
      : documents114(cluster, node, image);
  return documents.map((document) => stringify(document)).join("---\n");
}

const isDevice = (disk: Node["installDisk"]) =>
  typeof disk === "string" && disk.startsWith("/dev/");
const isLink = (disk: Node["installDisk"]) =>
  typeof disk === "string" && disk.startsWith("/dev/disk/");

/** From contract v1.14 on each setting has a document of its own, beside which the older key is an error. */
function documents114(
  { allowSchedulingOnControlPlanes }: Cluster,
  { role, hostname, installDisk }: Node,
  image: string,
): object[] {
  const document = (kind: string, content: object) => ({
    apiVersion: "v1alpha1",
    kind,
    ...content,
  });
  const device = JSON.stringify(installDisk);
  const match = !isDevice(installDisk)
    ? installDisk
    : isLink(installDisk)
      ? `${device} in disk.symlinks`
      : `disk.dev_path == ${device}`;
  const controlPlane = [
    document("KubeFlannelCNIConfig", { $patch: "delete" }),
    document("KubeProxyConfig", { enabled: false }),
    document("KubeCoreDNSConfig", { enabled: false }),
    ...(allowSchedulingOnControlPlanes
      ? [
          document("KubeNodeConfig", {
            taints: { "node-role.kubernetes.io/control-plane": { $patch: "delete" } },
          }),
        ]
      : []),
  ];
  return [
    document("HostnameConfig", { auto: "off", hostname }),
    document("UnattendedInstallConfig", {
      installer: { image },
      provisioning: { diskSelector: { match } },
    }),
    ...(role === "controlplane" ? controlPlane : []),
  ];
}

function olderDocuments(
  { allowSchedulingOnControlPlanes, talosContract }: Cluster,
  { role, hostname, installDisk }: Node,
  image: string,
): object[] {
  // talosctl names a disk by itself.
  const disk =
    typeof installDisk === "string"
      ? { disk: installDisk }
      : { disk: { $patch: "delete" }, diskSelector: installDisk };
  const scheduling = allowSchedulingOnControlPlanes ? { allowSchedulingOnControlPlanes } : {};
  const controlPlane = { proxy: { disabled: true }, coreDNS: { disabled: true }, ...scheduling };
  // From 1.12 on Talos writes the hostname into a document of its own, beside which the older key is an error.
  const older = minorOf(talosContract) < minorOf("v1.12");
  const machineConfig = {
    machine: { install: { image, ...disk }, ...(older ? { network: { hostname } } : {}) },
    cluster: {
      network: { cni: { name: "none" } },
      ...(role === "controlplane" ? controlPlane : {}),
    },
  };
  const hostnameConfig = { apiVersion: "v1alpha1", kind: "HostnameConfig", auto: "off", hostname };
  return [machineConfig, ...(older ? [] : [hostnameConfig])];
}
