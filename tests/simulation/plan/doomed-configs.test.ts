/** The plan refuses a config that is certain to fail, and warns about one that may. */

import { describe, expect, test } from "vitest";
import { formatFinding } from "../../../lib/rollout/format/plan.ts";
import type { Patch } from "../model/machine-config.ts";
import { noAnswer } from "../model/process.ts";
import { Simulation } from "../simulation.ts";
import {
  expectStopped,
  previewText,
  rewriteTalos,
  smallCluster,
  throwing,
} from "../support/helpers.ts";
import { oneRunNamesOf } from "../support/stops.ts";

/** The plan's refusals and warnings, one per line. */
async function findingsOf(sim: Simulation): Promise<string> {
  const { prevented, shown } = await sim.preview();
  return [
    ...prevented.refusals.map((finding) => `refused ${formatFinding(finding)}`),
    ...shown.warnings.map((finding) => `warned ${formatFinding(finding)}`),
  ].join("\n");
}

const nothing = /^$/;
const document = (kind: string, fields: object) => ({ apiVersion: "v1alpha1", kind, ...fields });

/** A running cluster of three control plane nodes and a worker, whose patches are replaced. */
function edited(before: readonly Patch[], after: readonly Patch[]): Simulation {
  const sim = Simulation.unmanaged({ workers: 1, patches: before });
  for (const node of sim.stack.nodes) node.patches = [...after];
  return sim;
}

describe("the install disk", () => {
  function moveTalosToCard(sim: Simulation): void {
    sim.machine("c1").disks.rename("sda", "mmcblk0");
    sim.machine("c1").disks.add("sda");
  }
  const install = (fields: object) => ({ machine: { install: fields } });

  test("a machine that has Talos on another disk is not configured", async () => {
    const sim = new Simulation({ controlPlane: 1 });
    sim.preinstallTalos("c1", "v1.14.1");
    moveTalosToCard(sim);
    expectStopped(await sim.up(), {
      check: "existing-talos",
      message: /already on \/dev\/mmcblk0.*set installDisk: \/dev\/mmcblk0/,
    });
  });

  test("a disk with another partition never looks unfinished, so no wipe is advised", async () => {
    const sim = new Simulation({ controlPlane: 1 });
    sim.preinstallTalos("c1", "v1.14.1");
    const { disks } = sim.machine("c1");
    Object.assign(disks.find("META")?.partition ?? {}, { filesystem: undefined });
    disks.addPartition(disks.get("system"), 8e9, "u-photos");
    sim.stack.node("c1").generation = 2;
    expect(await findingsOf(sim)).not.toContain("looks unfinished");
  });

  test("the step checks that again", async () => {
    const sim = new Simulation({ controlPlane: 1 });
    sim.after("blockDevices", () => {
      sim.preinstallTalos("c1", "v1.14.1");
      moveTalosToCard(sim);
    });
    expectStopped(await sim.up(), ["refused", { check: "existing-talos" }]);
  });

  test.each<[string, Patch[], RegExp]>([
    [
      "a patch that names another",
      [install({ disk: "/dev/sdb" })],
      /^refused \[install-disk].*would erase \/dev\/sdb/,
    ],
    [
      "a missing disk",
      [install({ disk: "/dev/sdz" })],
      /^refused \[install-disk].*no disk.*\/dev\/sda \(.+\), \/dev\/sdb/,
    ],
    ["several matches", [install({ diskSelector: { type: "ssd" } })], /^warned.*first, \/dev\/sda/],
  ])("%s", async (_, patches, expected) => {
    expect(await findingsOf(new Simulation({ controlPlane: 1, patches }))).toMatch(expected);
  });

  test("an unknown selector needs consent for the data on any disk", async () => {
    const patches = [install({ diskSelector: { name: "a" } })];
    const sim = new Simulation({ controlPlane: 1, patches });
    expect(await previewText(sim)).toContain('eraseData: ["uuid-of-c1-media"]');
    sim.stack.node("c1").eraseData = ["uuid-of-c1-media"];
    expect(await findingsOf(sim)).toMatch(/^warned.*cannot tell/);
  });

  test("a missing disk that the config may create needs consent, because it may hold data", async () => {
    const patches = [install({ disk: "/dev/md0" }), document("RAIDArrayConfig", { name: "boot" })];
    const stack = { allow: ["check/volume-disk/c1"] };
    const sim = new Simulation({ controlPlane: 1, patches, stack });
    expect(await previewText(sim)).toContain('eraseData: ["unseen-disk"]');
    sim.stack.node("c1").eraseData = ["unseen-disk"];
    const findings = await findingsOf(sim);
    expect(findings).toMatch(/^warned.*no disk/m);
    expect(findings).not.toContain("refused");
  });

  test("a read-only disk is refused", async () => {
    rewriteTalos("blockDevices", (disks) => disks.map((disk) => ({ ...disk, cdrom: true })));
    expect(await findingsOf(new Simulation({ controlPlane: 1 }))).toMatch(
      /^refused \[install-disk].*read-only/,
    );
  });

  test("a machine whose disks cannot be read gets no work", async () => {
    const sim = new Simulation({ controlPlane: 1, workers: 1 });
    sim.before("blockDevices", throwing(noAnswer));
    expect(await findingsOf(sim)).toContain("its disks cannot be read");
  });
});

describe("the encryption of Secrets", () => {
  const [a, b] = [`${"a".repeat(43)}=`, `${"b".repeat(43)}=`];
  const key = (name: string, secret: string, provider = "secretbox") => ({
    [provider]: { keys: [{ name, secret }] },
  });
  const entries = (...resources: [string, ...object[]][]) =>
    document("KubeEtcdEncryptionConfig", {
      config: {
        resources: resources.map(([name, ...providers]) => ({ resources: [name], providers })),
      },
    });
  const keys = (...providers: object[]) => entries(["secrets", ...providers]);
  const [old, next, identity] = [key("key2", a), key("key3", b), { identity: {} }];
  const legacy = { cluster: { secretboxEncryptionSecret: a } };

  function rotated(before: Patch, after: Patch | undefined): Simulation {
    const sim = Simulation.unmanaged({ patches: [before] });
    for (const node of sim.stack.nodes) node.patches = after ? [after] : [];
    return sim;
  }

  test.each<[string, Patch, Patch | undefined, RegExp]>([
    [
      "a renamed key",
      keys(old),
      keys(key("key1", a)),
      /^refused \[encryption-key].*key2.* as the secretbox key key1/,
    ],
    [
      "a renamed legacy key",
      legacy,
      keys(key("key1", a)),
      /^refused \[encryption-key].*key2.*Keep the key's name/,
    ],
    [
      "another provider",
      keys(old),
      keys(key("key2", a, "aesgcm")),
      /^refused \[encryption-key].*aesgcm key key2/,
    ],
    [
      "another secret",
      keys(old),
      keys(key("key2", b)),
      /^refused \[encryption-key].*no longer declared/,
    ],
    ["no encryption", keys(old), keys(identity), /^refused \[encryption-key].*no longer declared/],
    ["no document", keys(old), undefined, /^refused \[encryption-key].*no longer declared/],
    [
      "a key for other resources",
      keys(old),
      entries(["pods", old, identity]),
      /^refused \[encryption-key].*Secrets/,
    ],
    [
      "a renamed KMS",
      keys({ kms: { name: "a" } }),
      keys({ kms: { name: "b" } }),
      /^refused \[encryption-key].*kms key a/,
    ],
    [
      "more resources",
      keys(old),
      entries(["*.*", old]),
      /^refused \[encryption-key].*stored unencrypted/,
    ],
    ["a new key that writes at once", keys(old), keys(next, old), /^warned.*before all API/],
    ["the removal of an old key", keys(next, old), keys(next), /^warned.*key2 is removed/],
    ["the same keys in a document", legacy, keys(old, identity), nothing],
    ["a document without identity", legacy, keys(old), /^warned.*identity.*rewrites all Secrets/],
    ["a second key", keys(old), keys(old, next), nothing],
    ["a second entry", keys(old), entries(["secrets", old], ["secrets", key("key2", b)]), nothing],
    ["swapped keys", keys(old, next), keys(next, old), nothing],
  ])("%s", async (_, before, after, expected) => {
    expect(await findingsOf(rotated(before, after))).toMatch(expected);
  });

  test("a key that only one node writes with is refused", async () => {
    const sim = rotated(keys(old), keys(old));
    sim.stack.patch(keys(next, old), "c2");
    expect(await findingsOf(sim)).toMatch(
      /^refused \[encryption-mismatch] c2: c1 cannot read the Secrets/,
    );
  });

  test("a new node with another name for the key is refused", async () => {
    const sim = rotated(keys(old), keys(old));
    sim.stack.patch(keys(key("key1", a)), sim.addNode("c4").hostname);
    expect(await findingsOf(sim)).toMatch(/^refused \[encryption-mismatch] c4: .*same keys/);
  });

  test("the diff shows the names of keys, but not their secrets", async () => {
    const text = await previewText(rotated(keys(old), keys(old, next)));
    expect(text).toMatch(/name: key2.*name: key3/s);
    expect(text).not.toMatch(/aaaa|bbbb/);
  });
});

describe("the firewall", () => {
  const [cluster, office] = ["192.0.2.0/24", "198.51.100.0/24"];
  const controlPlane = ["192.0.2.11/32", "192.0.2.12/32", "192.0.2.13/32"];
  const rule = (name: string, ports: unknown, subnets: string[], protocol = "tcp") =>
    document("NetworkRuleConfig", {
      name,
      portSelector: { ports: [ports], protocol },
      ingress: subnets.map((subnet) => ({ subnet })),
    });
  /** The rules that Talos's documentation recommends. */
  const recommended = {
    block: document("NetworkDefaultActionConfig", { ingress: "block" }),
    kubelet: rule("kubelet-ingress", 10250, [cluster]),
    apid: rule("apid-ingress", 50000, ["0.0.0.0/0", "::/0"]),
    trustd: rule("trustd-ingress", 50001, [cluster]),
    api: rule("kubernetes-api-ingress", 6443, ["0.0.0.0/0", "::/0"]),
    etcd: rule("etcd-ingress", "2379-2380", controlPlane),
    cni: rule("cni-vxlan", 8472, [cluster], "udp"),
  };
  const rules = (changes: Record<string, object | null> = {}) =>
    Object.values({ ...recommended, ...changes }).filter((patch) => patch !== null);
  const kubeSpan = document("KubeSpanConfig", { enabled: true });

  test.each<[string, Patch[], RegExp]>([
    ["the recommended rules", rules(), nothing],
    ["one rule, and accept by default", [recommended.kubelet], nothing],
    [
      "no rule for etcd",
      rules({ etcd: null }),
      /^refused \[firewall] c1, c2, c3: .*closes TCP port 2380/,
    ],
    [
      "etcd over UDP",
      rules({ etcd: rule("e", "2379-2380", [cluster], "udp") }),
      /^refused \[firewall].*2380/,
    ],
    ["no rule for etcd's clients", rules({ etcd: rule("e", 2380, [cluster]) }), /^warned.*2379/],
    ["no rule for trustd", rules({ trustd: null }), /^refused \[firewall].*50001/],
    [
      "no rule for the Talos API",
      rules({ apid: null }),
      /^refused \[firewall].*50000, at which phoebe/,
    ],
    [
      "no rule for the Kubernetes API",
      rules({ api: null }),
      /^refused \[firewall].*6443, at which phoebe/,
    ],
    ["no rule for the kubelet", rules({ kubelet: null }), /^warned.*10250/],
    ["no rule for the CNI", rules({ cni: null }), /^warned.*UDP port 8472/],
    ["a rule for another subnet", [rule("e", 2380, [office])], /^warned c1, c2, c3: .*2380/],
    [
      "two rules that each drop the other's subnet",
      [rule("a", 10250, [cluster]), rule("b", 10250, [office])],
      /^warned.*10250/,
    ],
    ["two rules that add up", rules({ other: rule("b", 10250, [office]) }), nothing],
    [
      "an exception",
      [{ ...recommended.kubelet, ingress: [{ subnet: cluster, except: "192.0.2.12/32" }] }],
      /^warned c1, c3, w1: .*admit c2 \(192.0.2.12\) to/,
    ],
    [
      "KubeSpan, which bypasses it",
      rules({ etcd: null, trustd: null, kubeSpan, cni: rule("k", 51820, [cluster], "udp") }),
      nothing,
    ],
  ])("%s", async (_, patches, expected) => {
    expect(await findingsOf(edited([], patches))).toMatch(expected);
  });

  test("the printed overrides accept one port on all nodes, and no other port", async () => {
    const sim = edited([], rules({ etcd: null }));
    sim.stack.allow = oneRunNamesOf(await sim.up());
    expect(sim.stack.allow).toEqual(
      ["c1", "c2", "c3"].map((name) => `check/firewall/${name}/2380`),
    );
    expect(await findingsOf(sim)).not.toContain("refused");

    const other = edited([], rules({ etcd: null, trustd: null }));
    other.stack.allow = sim.stack.allow;
    expectStopped(await other.up(), { check: "firewall", message: "50001" });
  });

  test("a single node needs no rules for other nodes", async () => {
    const { block, apid, api } = recommended;
    const sim = new Simulation({ controlPlane: 1, patches: [block, apid, api] });
    expect(await findingsOf(sim)).toBe("");
  });

  test("what a running cluster does without is not mentioned at each edit", async () => {
    const patches = rules({ etcd: null, kubelet: null });
    expect(await findingsOf(edited(patches, [...patches, "label"]))).toBe("");
  });

  test("a new node that the members do not admit is named", async () => {
    const sim = edited(rules(), rules());
    sim.stack.node(sim.addNode("c4").hostname).patches = rules();
    expect(await findingsOf(sim)).toMatch(/^warned c4: the firewall of c1 does not admit c4/);
  });

  test("a first config that closes the Talos API is never sent", async () => {
    const sim = new Simulation({ controlPlane: 1, patches: [recommended.block] });
    expectStopped(await sim.up(), { check: "firewall", message: "closes TCP port 50000" });
  });

  test("a first config that restricts the Talos API gets a warning", async () => {
    const sim = new Simulation({ controlPlane: 1, patches: [rule("a", 50000, [cluster])] });
    expect(await findingsOf(sim)).toMatch(/^warned.*cannot be reverted/);
  });
});

describe("a node's address", () => {
  const link = (kind: string, name: string, address?: string) =>
    document(kind, { name, ...(address && { addresses: [{ address }] }) });
  const dhcp = link("DHCPv4Config", "eth0");
  const vlan = link("VLANConfig", "eth0.7", "198.51.100.7/24");
  const legacy = (entry: object) => ({ machine: { network: { interfaces: [entry] } } });

  const cases: [string, Patch[], RegExp][] = [
    [
      "an address on the loopback",
      [link("LinkConfig", "lo", "169.254.1.1/32")],
      /^refused \[no-address].*DHCP/,
    ],
    [
      "a dummy link",
      [link("DummyLinkConfig", "d0", "203.0.113.1/32")],
      /^refused \[no-address].*DHCP/,
    ],
    ["a link without an address", [link("LinkConfig", "eth0")], /^refused \[no-address].*DHCP/],
    ["a bond without an address", [link("BondConfig", "bond0")], /^refused \[no-address].*DHCP/],
    ["an address on another link", [vlan], /^warned.*192\.0\.2\.21/],
    ["a legacy link without DHCP", [legacy({ interface: "eth0", mtu: 9000 })], /^warned.*DHCP/],
    ["a link with DHCP", [link("LinkConfig", "eth0"), dhcp], nothing],
    ["a static address", [link("LinkConfig", "eth0", "192.0.2.21/24"), vlan], nothing],
    ["an alias", [link("LinkAliasConfig", "net0")], nothing],
    ["an ignored legacy link", [legacy({ interface: "eth1", ignore: true })], nothing],
  ];
  test.each(cases)("%s, in an edit", async (_, patches, expected) => {
    const sim = edited([], []);
    sim.stack.node("w1").patches = patches;
    expect(await findingsOf(sim)).toMatch(expected);
  });

  test.each(cases)("%s, in a first config", async (_, patches, expected) => {
    const sim = await smallCluster({ workers: 0 });
    sim.stack.node(sim.addNode("w1").hostname).patches = patches;
    expect(await findingsOf(sim)).toMatch(expected);
  });

  test("a node that answers without an address in its config can be edited", async () => {
    const sim = Simulation.unmanaged({ controlPlane: 1, workers: 1 });
    sim.drift("w1", link("LinkConfig", "eth0"));
    sim.stack.node("w1").patches = [link("LinkConfig", "eth0"), "label"];
    expect(await findingsOf(sim)).toBe("");
  });
});

describe("the version that runs", () => {
  const kubelet = (image: string) => ({ machine: { kubelet: { image } } });
  const apiServer = (image: string) => ({ cluster: { apiServer: { image } } });
  const proxy = (image: string) => ({ cluster: { proxy: { image } } });

  test.each<[string, Patch, Patch, RegExp]>([
    [
      "a kept digest",
      kubelet("k:v1.35.1@sha256:a"),
      kubelet("k:v1.35.2@sha256:a"),
      /^refused \[stale-digest].*digest of v1.35.1/,
    ],
    [
      "a kept digest of a static pod",
      apiServer("a:v1.35.1@sha256:a"),
      apiServer("a:v1.35.2@sha256:a"),
      /^refused \[stale-digest].*digest/,
    ],
    [
      "a static pod without a tag",
      apiServer("a@sha256:a"),
      apiServer("a@sha256:a"),
      /^refused \[pinned-version].*undo its upgrade/,
    ],
    [
      "a new digest",
      kubelet("k:v1.35.1@sha256:a"),
      kubelet("k:v1.35.2@sha256:b"),
      /^warned.*Check that it is v1.35.2/,
    ],
    [
      "a pinned kubelet",
      kubelet("k:v1.35.1"),
      kubelet("k:v1.35.1"),
      /^warned.*pins kubelet to v1.35.1/,
    ],
    ["a pinned kube-proxy", proxy("p:v1.35.1"), proxy("p:v1.35.1"), /^warned.*pins kube-proxy/],
    ["another registry", kubelet("k:v1.35.1"), kubelet("mirror/k:v1.35.2-fat"), nothing],
  ])("%s, in an upgrade", async (_, before, after, expected) => {
    const sim = edited([before], [after]);
    sim.stack.kubernetesVersion = "v1.35.2";
    expect(await findingsOf(sim)).toMatch(expected);
  });

  test("a pinned image is not mentioned at other edits", async () => {
    const pinned = kubelet("k:v1.35.1@sha256:a");
    expect(await findingsOf(edited([pinned], [pinned, "label"]))).toBe("");
  });

  test.each([
    ["installer:v1.14.0", /^refused \[install-version].*installs Talos v1.14.0/],
    ["installer:v1.14.1", /^warned.*installs installer:v1.14.1/],
  ])("a patch that installs %s", async (image, expected) => {
    const sim = new Simulation({ controlPlane: 1, patches: [{ machine: { install: { image } } }] });
    expect(await findingsOf(sim)).toMatch(expected);
  });
});
