import { mkdirSync } from "node:fs";
import { join } from "node:path";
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
  withDnsAddress,
} from "../../../lib/setup/new-stack.ts";
import { starterApps } from "../../../lib/setup/project.ts";
import { writeFiles } from "../../../lib/util/files.ts";
import { project } from "../../support/project.ts";
import { machine } from "../../unit/setup/new-stack.fixtures.ts";

function generateAndRead({ nodes, vip }: Pick<NewStack, "nodes" | "vip">, talosContract = "v1.14") {
  const versions = {
    talosVersion: `${talosContract}.1`,
    talosContract,
    kubernetesVersion: "v1.36.3",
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

test.each(["v1.13", "v1.14", "v1.15"])(
  "Talos %s accepts every generated patch",
  async (contract) => {
    const extensions = [{ name: "siderolabs/nvidia-open-gpu-kernel-modules-lts", why: "its GPU" }];
    const machines = [1, 2, 3].map((number) =>
      machine(number, { extensions, nameservers: ["10.244.0.1", "10.96.0.1"] }),
    );
    const options = {
      stack: "unused",
      vip: "10.0.0.8",
      addresses: "10.0.0.11,10.0.0.12,10.0.0.13",
    };
    const { configs, warnings } = await generateAndRead(
      await askQuestions(machines, options),
      contract,
    );
    expect(warnings).toEqual([]);
    const serial = machines[0]?.disks[0]?.serial ?? expect.unreachable();
    for (const text of [serial, "nvidia_uvm", "bpf_jit_harden", "10.42.0.0/16", "10.43.0.0/16"])
      expect(configs.get("unused-1")).toContain(text);
  },
);

test.each([
  [1, false],
  [2, true],
])("with %i machines, load balancers exclude the control plane: %s", async (count, isExcluded) => {
  const machines = [machine(1), machine(2)].slice(0, count);
  const { configs } = await generateAndRead(await askQuestions(machines, { stack: "unused" }));
  expect(configs.get("unused-1")?.includes("exclude-from-external-load")).toBe(isExcluded);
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
});
