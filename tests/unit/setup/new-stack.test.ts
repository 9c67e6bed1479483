import { mkdirSync } from "node:fs";
import { join } from "node:path";
import * as fc from "fast-check";
import { describe, expect, test } from "vitest";
import { askQuestions } from "../../../cli/init/questions.ts";
import { readStack } from "../../../lib/config/load.ts";
import { readStackFile } from "../../../lib/config/settings.ts";
import { clusterSubnetsIn } from "../../../lib/machine-config/cluster-subnets.ts";
import {
  type Disk,
  generateStackFiles,
  type Machine,
  type NewStack,
  rankInstallDisks,
  selectorOf,
  suggestControlPlane,
  withDnsAddress,
} from "../../../lib/setup/new-stack.ts";
import { starterApps } from "../../../lib/setup/project.ts";
import { writeFiles } from "../../../lib/util/files.ts";
import { project } from "../../project.ts";

const disk = (id: string, other: Partial<Disk> = {}): Disk => ({
  id,
  dev_path: `/dev/${id}`,
  size: 500e9,
  transport: "nvme",
  serial: `serial-${id}`,
  volumes: [],
  ...other,
});
const withFilesystem = (name: string) => ({ volumes: [{ type: "partition", name }] });

describe("the suggested install disk", () => {
  const best = (...disks: Disk[]) => rankInstallDisks(disks)[0]?.id;

  test.each<[string, Disk[], string | undefined]>([
    ["is the one without data", [disk("a", withFilesystem("xfs")), disk("b", { size: 2e12 })], "b"],
    [
      "is fast",
      [disk("a", { rotational: true }), disk("b", { transport: "mmc" }), disk("c", { size: 2e12 })],
      "c",
    ],
    [
      "is the smallest that is large enough",
      [disk("a", { size: 2e12 }), disk("b", { size: 16e9 }), disk("c")],
      "c",
    ],
    ["is never a USB disk", [disk("a", { transport: "usb" })], undefined],
    [
      "is never the medium that the machine booted",
      [disk("a", { volumes: [{ type: "disk", name: "iso9660", label: "TALOS_V1_14_1" }] })],
      undefined,
    ],
    [
      "is never a CD, nor too small",
      [disk("a", { cdrom: true }), disk("b", { readonly: true }), disk("c", { size: 4e9 })],
      undefined,
    ],
    [
      "is the one that already has Talos",
      [
        disk("a"),
        disk("b", { transport: "mmc", volumes: [{ type: "partition", partition_label: "META" }] }),
      ],
      "b",
    ],
  ])("%s", (_, disks, expected) => {
    expect(best(...disks)).toBe(expected);
  });
});

test("the generated disk selector matches only the chosen disk", async () => {
  // Use few distinct values, so that disks often share a serial number, WWID or bus path.
  const text = fc.constantFrom("a", "b", "", undefined);
  const spec = fc.record({ serial: text, wwid: text, bus_path: text });
  await fc.assert(
    fc.property(fc.array(spec, { minLength: 1, maxLength: 5 }), (specs) => {
      const disks = specs.map((ids, index) => ({ ...disk(`sd${index}`), ...ids }) as Disk);
      for (const chosen of disks) {
        const selector = selectorOf(chosen, disks);
        const [, key = "dev_path", value = selector] =
          /^disk\.(\w+) == "(.*)"$/.exec(selector) ?? [];
        expect(disks.filter((other) => other[key as "serial"] === value)).toEqual([chosen]);
      }
    }),
  );
});

const machine = (number: number, other: Partial<Machine> = {}): Machine => ({
  talosVersion: "v1.14.1",
  address: `10.0.0.${number}`,
  network: `10.0.0.${number}/24`,
  networks: [`10.0.0.${number}/24`],
  secureBoot: false,
  platform: "metal",
  gateway: "10.0.0.254",
  nameservers: ["10.0.0.53"],
  arch: "amd64",
  title: `machine ${number}`,
  disks: [disk("nvme0n1")],
  mac: `02:00:00:00:00:0${number}`,
  identifiers: { mac: `02:00:00:00:00:0${number}` },
  image: {},
  extensions: [{ name: "siderolabs/i915", why: "its GPU" }],
  ...other,
});

test("the suggested control plane has one or three machines, preferring fast disks", () => {
  const sdCardMachine = machine(1, { disks: [disk("mmcblk0", { transport: "mmc" })] });
  const suggestedNumbers = (...machines: Machine[]) =>
    suggestControlPlane(machines).map(({ address }) => address.at(-1));
  expect(suggestedNumbers(sdCardMachine, machine(2))).toEqual(["2"]);
  expect(suggestedNumbers(machine(3), sdCardMachine, machine(2))).toEqual(["3", "1", "2"]);
  expect(suggestedNumbers(sdCardMachine, machine(2), machine(3), machine(4), machine(5))).toEqual([
    "2",
    "3",
    "4",
  ]);
});

function generateAndRead({ nodes, vip }: Pick<NewStack, "nodes" | "vip">) {
  const versions = {
    talosVersion: "v1.14.1",
    talosContract: "v1.14",
    kubernetesVersion: "v1.37.3",
  };
  const { stackFile, files } = generateStackFiles({
    name: "home",
    nodes,
    vip,
    versions,
    secrets: "talsecret.yaml",
  });
  const root = project({ "Pulumi.home.yaml": stackFile });
  mkdirSync(join(root, "stacks/home/apps"), { recursive: true });
  writeFiles(join(root, "stacks/home"), files);
  return readStack(root, "Pulumi.home.yaml", readStackFile(root, "Pulumi.home.yaml"));
}

describe("the generated stack is valid", () => {
  const raspberryPi = machine(2, {
    arch: "arm64",
    extensions: [],
    image: { overlay: { image: "siderolabs/sbc-raspberrypi", name: "rpi_generic" } } as object,
  });

  const nvidia = [{ name: "siderolabs/nvidia-open-gpu-kernel-modules-lts", why: "its GPU" }];

  test.each([
    ["one machine", [machine(1)], undefined],
    [
      "three machines with a virtual IP",
      [machine(1), raspberryPi, machine(3, { extensions: nvidia })],
      "10.0.0.8",
    ],
  ])("%s", async (_, machines, vip) => {
    const nodes = machines.map((found, index) => ({
      hostname: `home-${index + 1}`,
      role: "controlplane" as const,
      machine: found,
      disk: found.disks[0] as Disk,
    }));
    const stack = await generateAndRead({ nodes, vip });
    expect(stack.warnings).toEqual([]);
    expect(stack.endpoint).toBe(`https://${vip ?? "10.0.0.1"}:6443`);
    expect(stack.nodes.map(({ schematic }) => schematic.extensions)).toEqual(
      machines.map(({ extensions }) => extensions.map(({ name }) => name)),
    );
    if (!vip) return;

    expect(stack.configs.get("home-3")).toMatch(/kind: KernelModuleConfig\nname: nvidia_uvm$/m);
    // This ID is the one in Talos's Raspberry Pi guide.
    expect(stack.nodes[1]?.schematic.id).toBe(
      "ee21ef4a5ef808a9b7484cc0dda0f25075021691c8c09a276591eedb638ea1f9",
    );
  });
});

test("each node is pinned by the identifiers that tell its machine from the others", async () => {
  const uuid = "4c4c4544-0051-3510-8052-b4c04f4d3732";
  const machines = [
    machine(1, { identifiers: { mac: "02:00:00:00:00:01", serial: "0042", uuid } }),
    machine(2, { identifiers: { mac: "02:00:00:00:00:02", serial: "MINI-PC-1" } }),
    machine(3, { identifiers: { mac: "", serial: "mini-pc-1" } }),
    machine(4, { identifiers: { mac: "02:00:00:00:00:04", serial: "Default string" } }),
  ];
  const answers = await askQuestions(machines, { stack: "unused", vip: "10.0.0.8" });
  expect((await generateAndRead(answers)).nodes.map(({ pin }) => pin)).toEqual([
    { mac: "02:00:00:00:00:01", serial: "0042", uuid },
    { mac: "02:00:00:00:00:02" },
    undefined,
    { mac: "02:00:00:00:00:04" },
  ]);
});

describe("what a machine reports", () => {
  const stackFor = async (found: Machine) => {
    const answers = await askQuestions([found], { stack: "unused" });
    return { ...(await generateAndRead(answers)), answers };
  };

  test.each([
    ["10.100.0.11/24", ["10.244.0.0/16", "10.43.0.0/16"], "10.43.0.10"],
    ["10.244.3.11/24", ["10.42.0.0/16", "10.96.0.0/12"], "10.96.0.10"],
    ["10.0.0.11/8", ["172.28.0.0/16", "172.29.0.0/16"], "172.29.0.10"],
  ])("its network %s selects the subnets %j", async (network, subnets, dns) => {
    const address = network.replace(/\/.*/, "");
    const { configs, answers } = await stackFor(
      machine(1, { address, network, networks: [network] }),
    );
    const [config = ""] = configs.values();
    expect(clusterSubnetsIn(config).map(({ cidr }) => cidr)).toEqual(subnets);
    const [[, values = ""] = []] = starterApps(".", "apps/kube-system/coredns/values.yaml");
    expect(withDnsAddress(values, answers.nodes)).toContain(`clusterIP: ${dns}\n`);
  });

  test("SecureBoot and its platform select the image", async () => {
    const { nodes } = await stackFor(machine(1, { secureBoot: true, platform: "nocloud" }));
    expect(nodes[0]?.installerImage).toContain("/nocloud-installer-secureboot/");
  });

  test("a link without a permanent MAC address is selected by its current one", async () => {
    const [config] = (await stackFor(machine(1, { hasOnlyCurrentMac: true }))).configs.values();
    expect(config).toContain("mac(link.hardware_addr)");
  });
});

describe("static addresses", () => {
  const ipv6 = machine(1, { address: "fd00::57", network: "fd00::57/64", gateway: "fe80::1" });

  test.each([
    ["10.0.0.11", machine(1), "10.0.0.11/24", "https://10.0.0.11:6443"],
    ["FD00:0::11", ipv6, "fd00::11/64", "https://[fd00::11]:6443"],
  ])(
    "%s gets the prefix, gateway and DNS of the DHCP lease",
    async (addresses, found, cidr, endpoint) => {
      const stack = await generateAndRead(
        await askQuestions([found], { stack: "unused", addresses }),
      );

      expect(stack).toMatchObject({ endpoint, nodes: [{ maintenanceAddress: found.address }] });
      for (const line of [`address: ${cidr}`, `gateway: ${found.gateway}`, "address: 10.0.0.53"])
        expect(stack.configs.get("unused-1")).toContain(line);
    },
  );

  test.each([
    ["10.0.0.11", "one unique address per machine"],
    ["10.0.0.11,10.0.1.12", "not in the network"],
    ["10.0.0.2,10.0.0.1", "already the address of a machine"],
    ["10.0.0.11,10.0.0.254", "is the gateway"],
    ["10.0.0.11,10.0.0.255", "broadcast address"],
    ["10.0.0.11,10.0.0.8", "The virtual IP 10.0.0.8 is already"],
  ])("%s is refused", async (addresses, reason) => {
    const options = { stack: "unused", addresses, vip: "10.0.0.8" };
    await expect(askQuestions([machine(1), machine(2)], options)).rejects.toThrow(reason);
  });

  test("an empty virtual IP is asked for, not quoted", async () => {
    const answers = askQuestions([machine(1), machine(2)], { stack: "unused", vip: "" });
    await expect(answers).rejects.toThrow("Enter the virtual IP.");
  });
});
