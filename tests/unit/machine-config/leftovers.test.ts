import { expect, test } from "vitest";
import { stringify } from "yaml";
import { describeLeftovers, findLeftovers } from "../../../lib/machine-config/leftovers.ts";

const config = (documents: object[]) => documents.map((each) => stringify(each)).join("---\n");
const ofKind =
  (kind: string) =>
  (name: string, fields = {}) => ({ kind, name, ...fields });
const link = ofKind("LinkConfig");
const bond = ofKind("BondConfig");
const vlan = ofKind("VLANConfig");
const ethernet = ofKind("EthernetConfig");
const alias = ofKind("LinkAliasConfig");
const legacy = (...interfaces: object[]) => ({ machine: { network: { interfaces } } });
const jumbo = { mtu: 9000 };
const eth0 = link("eth0", jumbo);
const udev = (...rules: string[]) => ({ kind: "UdevRulesConfig", rules });
const tunnel = (...peers: object[]) => ofKind("WireguardConfig")("wg0", { peers });
const keyedPeer = { publicKey: "a", presharedKey: "secret" };
const leftBy = (before: object[], after: object[]) =>
  describeLeftovers(findLeftovers(config(before), config(after)));

test.each<[string, object[], object[], string]>([
  ["an MTU", [eth0], [link("eth0")], "mtu of eth0"],
  ["a card's document", [eth0], [], "mtu of eth0"],
  [
    "a selected MTU",
    [legacy({ deviceSelector: { driver: "igc" }, ...jumbo })],
    [],
    "mtu of a selected link",
  ],
  ["a legacy MTU", [legacy({ interface: "eth0", ...jumbo })], [], "mtu of eth0"],
  ["an MTU that goes to another card", [eth0], [link("eth1", jumbo)], "mtu of eth0"],
  [
    "an MTU that goes to another alias",
    [alias("a"), link("a", jumbo)],
    [alias("a"), alias("b"), link("b", jumbo)],
    "mtu of a",
  ],
  ["one of two MTUs", [eth0, alias("a"), link("a", jumbo)], [eth0], "mtu of a"],
  [
    "a bond's MAC address",
    [bond("b", { hardwareAddr: "02:00:00:00:00:01" })],
    [bond("b")],
    "hardwareAddr of b",
  ],
  [
    "a VLAN's lower MTU",
    [legacy({ interface: "eth0", ...jumbo, vlans: [{ vlanId: 2, mtu: 1500 }] })],
    [eth0, vlan("eth0.2")],
    "mtu of eth0.2",
  ],
  [
    "one feature of a card",
    [ethernet("eth0", { features: { gro: false, tso: false } })],
    [ethernet("eth0", { features: { gro: true } })],
    "features.tso of eth0",
  ],
  ["a udev rule", [udev("a", "b")], [udev("a")], "udev rule"],
  ["a legacy udev rule", [{ machine: { udev: { rules: ["a"] } } }], [], "udev rule"],
  ["a peer's key", [tunnel(keyedPeer)], [tunnel({ publicKey: "a" })], "presharedKey of wg0"],
  ["a kernel module", [{ kind: "KernelModuleConfig", name: "zfs" }], [], "module zfs"],
  [
    "a one-way sysctl",
    [{ machine: { sysctls: { "kernel.modules_disabled": "1" } } }],
    [],
    "sysctl kernel.modules_disabled",
  ],
])("removing %s leaves it in effect", (_, before, after, expected) => {
  expect(leftBy(before, after)).toBe(expected);
});

test.each<[string, object[], object[]]>([
  ["adding an MTU", [], [eth0]],
  ["changing an MTU", [eth0], [link("eth0", { mtu: 1400 })]],
  ["removing the default MTU", [link("eth0", { mtu: 1500 })], []],
  ["removing a route's MTU", [link("eth0", { routes: [jumbo] })], []],
  [
    "deleting a VLAN and a bond",
    [vlan("b.2", jumbo), bond("b", { ...jumbo, links: ["eth0"] })],
    [],
  ],
  [
    "deleting a legacy bond",
    [legacy({ interface: "b", ...jumbo, bond: { interfaces: ["eth0"] } })],
    [],
  ],
  ["moving to a document", [legacy({ interface: "eth0", ...jumbo })], [eth0]],
  [
    "moving from a selector to an alias",
    [legacy({ deviceSelector: { driver: "igc" }, ...jumbo })],
    [alias("net%d"), link("net0", jumbo)],
  ],
  ["moving from a name to an alias", [eth0], [alias("net%d"), link("net0", jumbo)]],
  ["putting a card into a bond", [eth0], [bond("b", { links: ["eth0"] })]],
  ["adding a udev rule", [udev("a")], [udev("b", "a")]],
  ["moving a udev rule to a document", [{ machine: { udev: { rules: ["a"] } } }], [udev("a")]],
  ["changing a peer's key", [tunnel(keyedPeer)], [tunnel({ ...keyedPeer, presharedKey: "new" })]],
  ["deleting a peer with a key", [tunnel(keyedPeer)], [tunnel({ publicKey: "b" })]],
  ["removing an ordinary sysctl", [{ machine: { sysctls: { "vm.swappiness": "1" } } }], []],
])("%s leaves nothing", (_, before, after) => {
  expect(leftBy(before, after)).toBe("");
});
