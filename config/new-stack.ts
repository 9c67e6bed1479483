/** What `phoebe init` proposes for new machines, and the files of their stack. */
import { Document, stringify } from "yaml";
import { apiServerPort } from "../clients/credentials.ts";
import type { Extension } from "./extensions.ts";
import { projectRoot } from "./paths.ts";
import { schemaComment } from "./project.ts";
import { type Node, parseCluster, type Role } from "./schema.ts";

/** A partition, or a disk as a whole. Talos knows the names of some filesystems. */
export interface Volume {
  readonly id?: string;
  readonly type: string;
  readonly parent?: string;
  readonly name?: string;
  readonly label?: string;
  readonly partition_label?: string;
}

/** A disk as Talos describes it, with what was found on it. */
export interface Disk {
  readonly id: string;
  readonly dev_path: string;
  readonly size: number;
  readonly transport?: string;
  readonly model?: string;
  readonly serial?: string;
  readonly wwid?: string;
  readonly bus_path?: string;
  readonly rotational?: boolean;
  readonly readonly?: boolean;
  readonly cdrom?: boolean;
  readonly volumes: readonly Volume[];
}

export interface Machine {
  readonly address: string;
  /** The Talos that it booted. */
  readonly talosVersion: string;
  /** The network that the address is in, such as 192.168.1.0/24. */
  readonly network: string;
  readonly arch: Node["arch"];
  /** Its model, processor and memory, as far as it knows them. */
  readonly title: string;
  readonly disks: readonly Disk[];
  /** The MAC address of the network card that has the address. */
  readonly mac: string;
  /** The schematic of the image that it booted. */
  readonly image: { customization?: { systemExtensions?: { officialExtensions?: string[] } } };
  readonly extensions: readonly Extension[];
}

/** Talos is on the disk that has this partition. */
export const hasTalos = ({ volumes }: Disk) =>
  volumes.some((volume) => volume.partition_label === "META");

/** What would be lost if Talos were installed on a disk. */
export function dataOn(disk: Disk): string[] {
  if (hasTalos(disk)) return [];
  return disk.volumes.flatMap(({ type, name, label, partition_label }) => {
    if (type === "partition") return [partition_label || label || name || "a partition"];
    return name && name !== "gpt" ? [label || name] : [];
  });
}

/** etcd writes too much for hard disks and memory cards. */
const isSlow = ({ rotational, transport }: Disk) => rotational || transport === "mmc";

/** The disks that Talos may be installed on, best first: empty, fast, and no larger than needed. */
export function installDisks(disks: readonly Disk[]): Disk[] {
  // Where Talos finds itself on a disk it stays there, and is installed on no other.
  const installed = disks.filter(hasTalos);
  const isMedium = ({ volumes }: Disk) => volumes.some(({ label }) => label?.startsWith("TALOS_"));
  const drawbacks = (disk: Disk) =>
    [dataOn(disk).length > 0, isSlow(disk), disk.size < 100e9].map(Number).join("");
  return (installed.length > 0 ? installed : disks)
    .filter(
      (disk) =>
        disk.transport &&
        disk.transport !== "usb" &&
        !disk.readonly &&
        !disk.cdrom &&
        !isMedium(disk) &&
        disk.size >= 10e9,
    )
    .sort((a, b) => Number(drawbacks(a)) - Number(drawbacks(b)) || a.size - b.size);
}

/** Names one disk, in whatever order Talos finds them. */
export function selectorOf(disk: Disk, disks: readonly Disk[]): string {
  const isOwn = (key: "serial" | "wwid" | "bus_path") =>
    disk[key] && !disks.some((other) => other !== disk && other[key] === disk[key]);
  const own = (["serial", "wwid", "bus_path"] as const).find(isOwn);
  return own ? `disk.${own} == ${JSON.stringify(disk[own])}` : disk.dev_path;
}

/** One control plane node, or three where there are as many machines: two are no safer than one. */
export function controlPlaneOf<T extends Pick<Machine, "disks">>(machines: readonly T[]): T[] {
  const suits = ({ disks }: T) =>
    installDisks(disks)
      .slice(0, 1)
      .some((disk) => !isSlow(disk));
  const best = machines
    .toSorted((a, b) => Number(suits(b)) - Number(suits(a)))
    .slice(0, machines.length < 3 ? 1 : 3);
  return machines.filter((machine) => best.includes(machine));
}

export interface NewStack {
  readonly name: string;
  readonly nodes: readonly {
    readonly hostname: string;
    readonly role: Role;
    readonly machine: Machine;
    readonly disk: Disk;
  }[];
  /** The address that several control plane nodes share. */
  readonly vip: string | undefined;
  readonly versions: {
    readonly talosVersion: string;
    readonly talosContract: string;
    readonly kubernetesVersion: string;
  };
  /** As in the stack file; undefined for talsecret.yaml in the stack's folder. */
  readonly secrets: string | undefined;
}

/** The stack file, and the files of the stack's folder by their paths in it. */
export function filesOf(stack: NewStack): { stackFile: string; files: Map<string, string> } {
  const { name, nodes, vip, versions, secrets } = stack;
  const folder = `stacks/${name}`;
  const schematics = nodes.map(({ machine }) => schematicFor(machine));
  const alike = new Set(schematics).size === 1;
  const schematicFile = (hostname: string) =>
    alike ? "schematic.yaml" : `schematics/${hostname}.yaml`;
  const endpoint = vip ?? nodes.find(({ role }) => role === "controlplane")?.machine.address;
  const values = {
    clusterName: name,
    endpoint: `https://${endpoint}:${apiServerPort}`,
    ...versions,
    nodes: nodes.map(({ hostname, role, machine: { address, arch, disks }, disk }) => ({
      ...{
        hostname,
        role,
        address,
        ...(arch === "arm64" ? { arch } : {}),
        installDisk: selectorOf(disk, disks),
      },
      ...(alike ? {} : { schematic: `${folder}/${schematicFile(hostname)}` }),
    })),
    ...(nodes.every(({ role }) => role === "controlplane")
      ? { allowSchedulingOnControlPlanes: true }
      : {}),
    secrets: secrets ?? `${folder}/talsecret.yaml`,
    patches: `${folder}/patches`,
    apps: `${folder}/apps`,
    ...(alike ? { schematic: `${folder}/schematic.yaml` } : {}),
  };
  parseCluster(values);
  const document = new Document({
    config: Object.fromEntries(
      Object.entries(values).map(([key, value]) => [`phoebe:${key}`, value]),
    ),
  });
  for (const [index, { machine, disk }] of nodes.entries()) {
    const at = (...path: string[]) =>
      document.getIn(["config", "phoebe:nodes", index, ...path], true) as object;
    Object.assign(at(), { commentBefore: ` ${machine.title}` });
    Object.assign(at("installDisk"), { comment: ` ${describeDisk(disk)}` });
  }
  return {
    stackFile:
      schemaComment(projectRoot, `Pulumi.${name}.yaml`, "phoebe") +
      document.toString({ lineWidth: 0 }),
    files: new Map([
      ...nodes.map(
        ({ hostname }, i) => [schematicFile(hostname), schematics[i]] as [string, string],
      ),
      ...patchesFor(stack),
    ]),
  };
}

/** "Samsung SSD 980, 500 GB" */
export function describeDisk({ model, size, transport }: Disk): string {
  const rounded = size < 1e12 ? `${Math.round(size / 1e9)} GB` : `${(size / 1e12).toFixed(1)} TB`;
  return [model, rounded, transport === "usb" && "USB"].filter(Boolean).join(", ");
}

/** The schematic of the image that the machine booted, since boards need its overlay, and the extensions. */
function schematicFor({ image, extensions }: Machine): string {
  const chosen = image.customization?.systemExtensions?.officialExtensions ?? [];
  const names = [...new Set([...chosen, ...extensions.map(({ name }) => name)])];
  const document = new Document({ ...image, customization: { ...image.customization } });
  const path = ["customization", "systemExtensions", "officialExtensions"];
  if (names.length > 0) document.setIn(path, document.createNode(names));
  for (const [index, name] of names.entries()) {
    const why =
      extensions.find((extension) => extension.name === name)?.why ??
      "in the image that the machine booted";
    Object.assign(document.getIn([...path, index], true) as object, { comment: ` ${why}` });
  }
  return document.toString({ lineWidth: 0 });
}

/** The Talos patches of a new cluster. Only this function knows how Talos's configuration looks. */
function patchesFor({ nodes, vip }: NewStack): [path: string, text: string][] {
  const patch = (path: string, comment: string, ...documents: object[]): [string, string] => {
    const texts = documents.map((document) => stringify({ apiVersion: "v1alpha1", ...document }));
    return [`patches/${path}.yaml`, `# ${comment}\n${texts.join("---\n")}`];
  };
  return [
    ...nodes.map(({ hostname, machine: { mac } }) => {
      const selector = { match: `mac(link.permanent_addr) == "${mac}"` };
      return patch(`nodes/${hostname}/network`, "Other patches call the network card lan.", {
        kind: "LinkAliasConfig",
        name: "lan",
        selector,
      });
    }),
    ...nodes
      .filter(({ machine }) => machine.extensions.some(({ name }) => name.includes("nvidia")))
      .map(({ hostname }) =>
        patch(
          `nodes/${hostname}/gpu`,
          "What NVIDIA's driver needs: docs.siderolabs.com, NVIDIA GPU.",
          ...nvidia,
        ),
      ),
    ...(vip
      ? [
          patch(
            "controller/vip",
            "The cluster's endpoint: one of the control plane nodes holds it.",
            {
              kind: "Layer2VIPConfig",
              name: vip,
              link: "lan",
            },
          ),
        ]
      : []),
  ];
}

const nvidia = [
  ...["nvidia", "nvidia_uvm", "nvidia_drm", "nvidia_modeset"].map((name) => ({
    kind: "KernelModuleConfig",
    name,
  })),
  { kind: "SysctlConfig", params: { "net.core.bpf_jit_harden": "1" } },
];
