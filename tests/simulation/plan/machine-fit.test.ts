/** What a machine reports is compared with its config, before it is erased or edited. */

import { describe, expect, test } from "vitest";
import type { MachineFacts } from "../../../lib/clients/talos/api.ts";
import type { CheckName } from "../../../lib/config/checks.ts";
import { formatFinding } from "../../../lib/rollout/format/plan.ts";
import { ClientError } from "../../../lib/util/errors.ts";
import type { Patch } from "../model/machine-config.ts";
import { noAnswer } from "../model/process.ts";
import { Simulation } from "../simulation.ts";
import {
  converge,
  expectFailed,
  expectRefused,
  expectStopped,
  rewriteTalos,
  smallCluster,
  throwing,
} from "../support/helpers.ts";

/** The plan's refusals and warnings, one per line. */
async function findingsOf(sim: Simulation): Promise<string> {
  const { prevented, shown } = await sim.preview();
  return [
    ...prevented.refusals.map((finding) => `refused ${formatFinding(finding)}`),
    ...shown.warnings.map((finding) => `warned ${formatFinding(finding)}`),
  ].join("\n");
}

/** One machine at 192.0.2.11, with the link eth0 and the disks sda and sdb of 64 GiB. */
const newCluster = (...patches: Patch[]) => new Simulation({ controlPlane: 1, patches });
const reports = (facts: Partial<MachineFacts>) =>
  rewriteTalos("machineFacts", (found) => ({ ...found, ...facts }));

const nothing = /^$/;
const document = (kind: string, name: string, fields: object = {}) => ({
  apiVersion: "v1alpha1",
  kind,
  name,
  ...fields,
});
const own = { addresses: [{ address: "192.0.2.11/24" }] };
const vip = (link: string) => document("Layer2VIPConfig", "192.0.2.9", { link });
const subnets = { cluster: { network: { serviceSubnets: ["192.0.0.0/16"] } } };
const volume = (match: string, minSize = "20GiB") =>
  document("UserVolumeConfig", "data", { provisioning: { diskSelector: { match }, minSize } });
const ephemeral = (provisioning: object) => document("VolumeConfig", "EPHEMERAL", { provisioning });

test.each<[string, Patch, CheckName, RegExp | undefined]>([
  ["an address in the Service subnet", subnets, "address-overlap", /address-overlap/],
  ["a virtual IP on a missing link", vip("enp3s0"), "install-virtual-ip", undefined],
])("%s is refused, and fails if it is allowed", async (_, patch, check, failure) => {
  const sim = newCluster(patch);
  const run = await sim.up();
  expectRefused(run, check, `check/${check}/c1`);
  expect(sim.machine("c1").installed).toBeUndefined();

  sim.stack.allow = [`check/${check}/c1`];
  expect(await findingsOf(sim)).toContain(`warned [${check}] (overridden) c1: `);
  if (failure) expect((await sim.up()).error).toMatch(failure);
});

test("a machine whose hardware cannot be read gets no work", async () => {
  const sim = new Simulation({ controlPlane: 1, workers: 1 });
  sim.before("machineFacts", throwing(noAnswer));
  expect(await findingsOf(sim)).toContain("its hardware cannot be read");
});

test.each<[CheckName, CheckName, Patch[]]>([
  ["install-virtual-ip", "install-link", [vip("enp3s0"), document("LinkConfig", "eth9", own)]],
  [
    "address-overlap",
    "install-subnets",
    [subnets, { machine: { kubelet: { nodeIP: { validSubnets: ["203.0.113.0/24"] } } } }],
  ],
])("the override for %s does not hide %s", async (overridden, check, patches) => {
  const run = await newCluster(...patches).up({ allow: [`check/${overridden}/c1`] });
  expectStopped(run, { check });
});

describe("a blank machine's platform", () => {
  test("has to be that of its image", async () => {
    reports({ platform: "nocloud" });
    expectRefused(await newCluster().up(), "install-platform", "check/install-platform/c1");
  });

  test("gets a warning if it is unknown", async () => {
    reports({ platform: "" });
    expect(await findingsOf(newCluster())).toMatch(/^warned c1: it does not report its platform/);
  });
});

describe("links", () => {
  const alias = (match: string, name = "lan") =>
    document("LinkAliasConfig", name, { selector: { match } });
  const bond = (...links: string[]) => document("BondConfig", "bond0", { links, ...own });
  const legacy = (...interfaces: object[]) => ({ machine: { network: { interfaces } } });
  const dhcp = (name: string) => document("DHCPv4Config", name);
  const vlan = (parent: string) => document("VLANConfig", "v7", { parent, ...own });
  const addresses = ["192.0.2.11/24"];

  test.each<[string, Patch[], RegExp]>([
    [
      "an address on a missing one",
      [document("LinkConfig", "eth7", own)],
      /^refused \[install-link].*eth7/,
    ],
    ["the only DHCP on a missing one", [legacy(), dhcp("eth7")], /^refused \[install-link].*eth7/],
    ["a spare one that is missing", [dhcp("eth0"), dhcp("eth7")], /^warned.*eth7/],
    ["another name of the link", [vip("enx020000000001")], nothing],
    ["a link without a carrier", [document("LinkConfig", "eth1", own)], /^warned.*no carrier/],
    ["a bond", [bond("eth0", "eth1"), vip("bond0")], nothing],
    ["a bond that lacks a member", [bond("eth0", "eth7")], /^warned.*eth7, for bond0/],
    ["a bond that lacks all", [bond("eth6", "eth7")], /^refused \[install-link].*eth6 and eth7/],
    ["a VLAN on a bond", [bond("eth0"), vlan("bond0"), vip("v7")], nothing],
    ["a VLAN on a missing one", [vlan("eth7")], /^refused \[install-link].*eth7, for v7/],
    [
      "a link that the config creates",
      [dhcp("eth0"), document("WireguardConfig", "wg0"), vip("wg0")],
      nothing,
    ],
    [
      "a link that a module may add",
      [document("KernelModuleConfig", "thunderbolt"), vip("tb0")],
      /^warned.*tb0/,
    ],
    ["an alias", [alias('mac(link.permanent_addr) == "02:00:00:00:00:01"'), vip("lan")], nothing],
    [
      "an alias by a pattern",
      [alias('glob("*:01", mac(link.hardware_addr))'), vip("lan")],
      nothing,
    ],
    [
      "an alias of no link",
      [alias('link.driver == "e1000e"'), vip("lan")],
      /^refused \[install-virtual-ip].*lan/,
    ],
    [
      "an alias of two",
      [alias('link.driver == "igc"'), vip("lan")],
      /^refused \[install-virtual-ip].*lan/,
    ],
    ["numbered aliases", [alias('link.driver == "igc"', "net%d"), bond("net0", "net1")], nothing],
    ["an alias that only Talos can evaluate", [alias("link.mtu == 1500u"), vip("lan")], nothing],
    ["a legacy name", [legacy({ interface: "eth7", addresses })], /^refused \[install-link].*eth7/],
    [
      "a legacy selector",
      [legacy({ deviceSelector: { busPath: "0000:01:*", physical: true }, addresses })],
      nothing,
    ],
    [
      "a legacy selector of none",
      [legacy({ deviceSelector: { driver: "tg3" }, addresses })],
      /^refused \[install-link].*tg3/,
    ],
    [
      "a legacy bond",
      [legacy({ interface: "bond0", bond: { deviceSelectors: [{ driver: "igc" }] }, addresses })],
      nothing,
    ],
    [
      "either of two legacy names",
      [legacy({ interface: "eth0", addresses }, { interface: "eth7", addresses })],
      /^warned.*eth7/,
    ],
  ])("%s", async (_, patches, expected) => {
    const sim = newCluster(...patches);
    sim.machine("c1").links = [1, 2].map((number) => ({
      id: `eth${number - 1}`,
      altNames: [`enx02000000000${number}`],
      type: "ether",
      hardwareAddr: `02:00:00:00:00:0${number}`,
      permanentAddr: `02:00:00:00:00:0${number}`,
      driver: "igc",
      busPath: `0000:0${number}:00.0`,
      linkState: number === 1,
    }));
    expect(await findingsOf(sim)).toMatch(expected);
  });

  test.each([
    [
      "systemExtensions: { officialExtensions: [siderolabs/intel-ucode] }",
      /^refused \[install-virtual-ip]/,
    ],
    [
      "systemExtensions: { officialExtensions: [siderolabs/thunderbolt] }",
      /^refused \[network-extension](?!.*\[install-virtual-ip])/s,
    ],
    ["extraKernelArgs: [net.ifnames=0]", /^warned/],
  ])("a missing one, if only the booted image has %s", async (customization, expected) => {
    reports({ schematic: `customization: { ${customization} }` });
    expect(await findingsOf(newCluster(vip("eth7")))).toMatch(expected);
  });

  test.each([
    [{}, /^warned.*bond0 also match its own VLAN/],
    [{ physical: true }, nothing],
  ])("a legacy bond with a VLAN selects a MAC address and %j", async (more, expected) => {
    const bond = { deviceSelectors: [{ hardwareAddr: "02:00:00:00:00:01", ...more }] };
    const entry = { interface: "bond0", bond, addresses, vlans: [{ vlanId: 7 }] };
    expect(await findingsOf(newCluster(legacy(entry)))).toMatch(expected);
  });

  test("an edit that names a missing one gets a warning", async () => {
    const sim = await smallCluster();
    sim.stack.patch(dhcp("enp3s0"), "c1");
    expect(await findingsOf(sim)).toMatch(/^warned.*link enp3s0.*It has eth0/);
  });
});

describe("addresses", () => {
  const validSubnets = (...subnets: string[]) => ({
    machine: { kubelet: { nodeIP: { validSubnets: subnets } } },
  });
  const other = validSubnets("198.51.100.0/24");
  const vlan = document("VLANConfig", "v7", { parent: "eth0" });

  test.each<[string, Patch[], RegExp]>([
    ["the kubelet's subnet", [validSubnets("192.0.2.0/24")], nothing],
    [
      "another subnet for the kubelet",
      [other],
      /^refused \[install-subnets].*validSubnets matches none/,
    ],
    [
      "another subnet for etcd",
      [{ cluster: { etcd: { advertisedSubnets: ["198.51.100.0/24"] } } }],
      /^refused \[install-subnets].*advertisedSubnets matches none/,
    ],
    [
      "one that a VLAN's DHCP may provide",
      [other, vlan, document("DHCPv4Config", "v7")],
      /^warned.*validSubnets/,
    ],
    [
      "one that an extension may provide",
      [other, document("ExtensionServiceConfig", "tailscale")],
      /^warned.*validSubnets/,
    ],
    [
      "a pod subnet inside its network",
      [{ cluster: { network: { podSubnets: ["192.0.2.128/25"] } } }],
      /^warned.*overlaps the pod subnet/,
    ],
  ])("%s", async (_, patches, expected) => {
    expect(await findingsOf(newCluster(...patches))).toMatch(expected);
  });

  test("the kubelet may use a second link", async () => {
    reports({ addresses: ["192.0.2.11/24", "198.51.100.11/24"] });
    expect(await findingsOf(newCluster(other))).toBe("");
  });

  describe("of a running node", () => {
    const first = document("LinkConfig", "eth0", { addresses: [{ address: "192.0.2.21/24" }] });
    const second = document("LinkConfig", "eth1", { addresses: [{ address: "198.51.100.7/24" }] });
    const dhcp = (name: string) => document("DHCPv4Config", name);
    const [typo, ipv6] = [validSubnets("198.51.10.0/24"), validSubnets("2001:db8::/64")];
    const kubeSpan = { machine: { network: { kubespan: { enabled: true } } } };
    const cluster = async (...patches: Patch[]) => {
      const sim = await smallCluster();
      sim.machine("w1").links.push({ id: "eth1", type: "ether", linkState: true });
      for (const patch of patches) {
        sim.stack.patch(patch, "w1");
        sim.drift("w1", patch);
      }
      return sim;
    };

    test("a typo in validSubnets is refused, because it only shows at the next boot", async () => {
      const sim = await smallCluster();
      sim.stack.patch(other, "w1");
      expectRefused(await sim.up(), "unmatched-subnets", "check/unmatched-subnets/w1/kubelet");

      const run = await sim.up({ allow: ["check/unmatched-subnets/w1/kubelet"] });
      expectFailed(run, ["rolled-back", "no suitable node IP found"]);
      sim.stack.revert(other, "w1");
      await converge(sim);
    });

    test("a typo in etcd's subnets is refused", async () => {
      const sim = await smallCluster();
      sim.stack.patch({ cluster: { etcd: { listenSubnets: ["198.51.100.0/24"] } } });
      expect(await findingsOf(sim)).toMatch(
        /^refused \[unmatched-subnets] c1.*listenSubnets matches none.*etcd/,
      );
    });

    test.each<[string, Patch[], Patch[], RegExp]>([
      ["its own subnet", [], [validSubnets("192.0.2.0/24")], nothing],
      [
        "a subnet together with an address in it",
        [dhcp("eth0")],
        [second, other],
        /^warned w1: it needs a reboot/,
      ],
      ["a subnet together with DHCP", [dhcp("eth0")], [dhcp("eth1"), other], /^warned.*matches/],
      [
        "a typo together with a static address",
        [first],
        [second, typo],
        /^refused \[unmatched-subnets]/,
      ],
      ["an IPv6 subnet together with a link", [first], [second, ipv6], /^warned.*matches none/],
      ["a subnet together with KubeSpan", [], [kubeSpan, other], /^warned.*matches none/],
      [
        "a typo, where DHCP has run",
        [dhcp("eth0"), dhcp("eth1")],
        [other],
        /^refused \[unmatched-subnets]/,
      ],
      ["a typo, where KubeSpan runs", [kubeSpan], [other], /^refused \[unmatched-subnets]/],
      ["a link, beside an earlier typo", [other], [dhcp("eth0")], /^warned.*matches none/],
      ["a label, beside an earlier typo", [other], ["label"], nothing],
    ])("an edit adds %s", async (_, patches, edit, expected) => {
      const sim = await cluster(...patches);
      for (const patch of edit) sim.stack.patch(patch, "w1");
      expect(await findingsOf(sim)).toMatch(expected);
    });

    test("the kubelet may move to an address that only the machine knows", async () => {
      const sim = await smallCluster();
      sim.machine("w1").otherAddresses = ["198.51.100.7/24", "172.16.3.1/32"];
      sim.stack.patch(other, "w1");
      expect(await findingsOf(sim)).toMatch(/^warned w1: it needs a reboot/);
    });

    test("the only address in the kubelet's subnet is not removed", async () => {
      const sim = await cluster(first, second, other);
      sim.stack.revert(second, "w1");
      expect(await findingsOf(sim)).toMatch(
        /^refused \[unmatched-subnets].*validSubnets matches none/,
      );
      sim.stack.patch(dhcp("eth1"), "w1");
      expect(await findingsOf(sim)).toMatch(/^warned.*validSubnets matches none/);
    });
  });
});

describe("volumes", () => {
  const second = { diskSelector: { match: "!system_disk" } };
  const etcd = (provisioning: object) => document("VolumeConfig", "ETCD", { provisioning });
  const noRoom = (id: string) => new RegExp(`^refused \\[volume-disk].*${id} finds no room`);
  test.each<[string, Patch[], RegExp]>([
    [
      "on the full system disk",
      [volume("system_disk")],
      /^refused \[volume-disk].*EPHEMERAL fills/,
    ],
    ["on the system disk by its path", [volume('disk.dev_path == "/dev/sda"')], noRoom("u-data")],
    ["on either disk", [volume('disk.transport == "sata"')], nothing],
    ["on the second disk", [volume("!system_disk")], nothing],
    ["on no disk", [volume('disk.transport == "nvme"')], /^refused.*u-data selects no disk/],
    ["beside a relative limit", [volume("system_disk"), ephemeral({ maxSize: "50%" })], nothing],
    ["beside a reserve", [volume("system_disk"), ephemeral({ maxSize: "-21GiB" })], nothing],
    [
      "beside too high a limit",
      [volume("system_disk"), ephemeral({ maxSize: "50GiB" })],
      noRoom("u-data"),
    ],
    [
      "on the system disk, with EPHEMERAL elsewhere",
      [volume("system_disk"), ephemeral(second)],
      nothing,
    ],
    ["on EPHEMERAL's own disk", [volume("!system_disk"), ephemeral(second)], noRoom("u-data")],
    ["a directory", [document("UserVolumeConfig", "data", { volumeType: "directory" })], nothing],
    [
      "EPHEMERAL on no disk",
      [ephemeral({ diskSelector: { match: "disk.rotational" } })],
      /^refused \[volume-disk].*EPHEMERAL selects no disk/,
    ],
    ["ETCD with a limit", [etcd({ maxSize: "8GiB" })], nothing],
    ["ETCD without a limit", [etcd({ minSize: "4GiB" })], noRoom("EPHEMERAL")],
    ["ETCD larger than the disk", [etcd({ minSize: "99GiB", maxSize: "99GiB" })], noRoom("ETCD")],
  ])("%s", async (_, patches, expected) => {
    expect(await findingsOf(newCluster(...patches))).toMatch(expected);
  });

  test("the advice makes room", async () => {
    await converge(newCluster(volume("system_disk"), ephemeral({ maxSize: "30GiB" })));
  });

  test("a volume without room fails if it is allowed", async () => {
    const sim = newCluster(volume("system_disk"));
    expectRefused(await sim.up(), "volume-disk", "check/volume-disk/c1");
    sim.stack.allow = ["check/volume-disk/c1"];
    expect((await sim.up()).error).toMatch(/enough space/);
  });

  test.each([
    [3e9, noRoom("EPHEMERAL")],
    [8e9, /^warned.*smaller than Talos's minimum/],
  ])("a system disk of %d bytes", async (size, expected) => {
    rewriteTalos("blockDevices", (disks) => disks.map((disk) => ({ ...disk, size })));
    expect(await findingsOf(newCluster())).toMatch(expected);
  });
});

test.each<[string, Partial<MachineFacts>, Patch[], RegExp]>([
  [
    "SecureBoot without its image",
    { secureBoot: true },
    [],
    /^refused \[install-secure-boot].*secureBoot: true/,
  ],
  [
    "a board's overlay",
    { schematic: "overlay: { name: rpi_generic }" },
    [],
    /^warned.*rpi_generic/,
  ],
  ["too little memory", { memoryMebibytes: 1024 }, [], /^warned.*1024 MiB/],
  ["no SMBIOS", { memoryMebibytes: 0 }, [], nothing],
  [
    "a TPM key without SecureBoot",
    {},
    [document("VolumeConfig", "STATE", { encryption: { keys: [{ slot: 0, tpm: {} }] } })],
    /^warned.*TPM/,
  ],
])("%s", async (_, facts, patches, expected) => {
  reports(facts);
  expect(await findingsOf(newCluster(...patches))).toMatch(expected);
});

describe("a machine that has booted an older ISO", () => {
  const iso = "https://factory.test/v1.14.1.iso";
  const discovery = document("DiscoveryServiceConfig", "default");

  test.each<[string, string, Patch[], string, string]>([
    ["a document that it lacks", "v1.13.3", [discovery], "v1.35.1", "refused \\[old-iso]"],
    ["a Kubernetes that it does not support", "v1.13.3", [], "v1.37.0", "refused \\[old-iso]"],
    ["a config that it may accept", "v1.13.3", [], "v1.35.1", "warned"],
  ])(
    "gets a message that names the ISO to boot, for %s",
    async (_, talosVersion, patches, kubernetes, verdict) => {
      reports({ talosVersion });
      const sim = newCluster(...patches);
      sim.stack.kubernetesVersion = kubernetes;
      expect(await findingsOf(sim)).toMatch(new RegExp(`^${verdict} c1: .*v1.13.3.*${iso}`));
    },
  );

  test("of the same minor version is installed", async () => {
    reports({ talosVersion: "v1.14.0" });
    expect(await findingsOf(newCluster(discovery))).toBe("");
  });

  test("that talosctl cannot read is not taken for one with a wrong certificate", async () => {
    const sim = await smallCluster();
    rewriteTalos("maintenanceStage", throwing(new ClientError("unsupported", "not authorized")));
    sim.addNode("w2");
    expect(await findingsOf(sim)).toMatch(/w2: .*too old.*Boot it from the ISO/);
  });
});

test("a machine with a newer minor version gets a warning with the ISO to boot", async () => {
  reports({ talosVersion: "v1.15.0" });
  expect(await findingsOf(newCluster())).toMatch(
    /^warned c1: .*v1.15.0.*factory.test\/v1.14.1.iso/,
  );
});

describe("a running node's virtual IP", () => {
  const spare = document("DHCPv4Config", "enp3s0");
  const module = document("KernelModuleConfig", "thunderbolt");
  const bond = document("BondConfig", "bond0", { links: ["eth0"] });

  test("is not moved to a link that the machines lack, unless that is allowed", async () => {
    const sim = await Simulation.running();
    sim.stack.patch("virtualIpOnMissingLink");
    expectRefused(await sim.up(), "virtual-ip-link", "check/virtual-ip-link/c1");
    sim.stack.allow = [
      "check/virtual-ip-link/c1",
      "check/virtual-ip-link/c2",
      "check/virtual-ip-link/c3",
    ];
    expect(await findingsOf(sim)).toMatch(/^warned .* c1, c2, c3: .*link enp3s0.*It has eth0/);
  });

  test("is not moved because of a name that is left from the installation", async () => {
    const sim = await smallCluster({ stack: { allow: ["check/install-virtual-ip/c1"] } });
    sim.stack.patch("virtualIpOnMissingLink", "c1");
    expectStopped(await sim.up(), { check: "virtual-ip-link" });
  });

  test.each<[string, Patch[], Patch[], RegExp]>([
    [
      "a missing link that is already named",
      [spare],
      [vip("enp3s0")],
      /^refused \[virtual-ip-link].*enp3s0/,
    ],
    ["a link that a new module may add", [], [module, vip("tb0")], /^warned.*tb0/],
    [
      "a link that a loaded module has not added",
      [module],
      [vip("tb0")],
      /^refused \[virtual-ip-link].*tb0/,
    ],
    ["a new bond", [], [bond, vip("bond0")], nothing],
  ])("moves to %s", async (_, patches, edit, expected) => {
    const sim = await smallCluster({ patches });
    for (const patch of edit) sim.stack.patch(patch, "c1");
    expect(await findingsOf(sim)).toMatch(expected);
  });

  test("does not lose its bond", async () => {
    const sim = await smallCluster({ patches: [bond, vip("bond0")] });
    sim.machine("c1").links.push({ id: "bond0", type: "ether", kind: "bond" });
    sim.stack.revert(bond, "c1");
    expect(await findingsOf(sim)).toMatch(/^refused \[virtual-ip-link].*bond0/);
  });

  test("keeps a bond that the kernel arguments or the platform create", async () => {
    const sim = await smallCluster();
    sim.machine("c1").links.push({ id: "bond0", type: "ether", kind: "bond" });
    sim.stack.patch(vip("bond0"), "c1");
    sim.drift("c1", vip("bond0"));
    sim.stack.patch(document("DHCPv4Config", "eth0"), "c1");
    expect(await findingsOf(sim)).toBe("");
  });

  test("that already lacks its link does not prevent another edit", async () => {
    const sim = await smallCluster();
    sim.stack.patch(vip("enp3s0"), "c1");
    sim.drift("c1", vip("enp3s0"));
    sim.stack.patch(document("DHCPv4Config", "eth0"), "c1");
    expect(await findingsOf(sim)).toBe("");
  });
});

test.each([
  ["the whole stick", { device: "/dev/sda", format: "iso9660" }],
  ["a partition of it", { device: "/dev/sda1", parent: "/dev/sda", label: "TALOS_V1_14_1" }],
])("the medium that a machine has booted is refused, if the ISO is %s", async (_, volume) => {
  const sim = newCluster();
  rewriteTalos("diskContents", () => [volume]);
  expectStopped(await sim.up(), {
    check: "boot-medium",
    message: /\/dev\/sda, which holds an ISO image.*it has \/dev\/sdb/s,
  });
  expect(sim.machine("c1").installed).toBeUndefined();
});
