import { expect, test } from "vitest";
import { readStack } from "../../../../lib/config/load.ts";
import { defaultSettings, project } from "../../../support/project.ts";

/** Reads a stack whose last node, a worker, has this address. */
function read(address: string, patch?: string, settings: object = {}) {
  const nodes = defaultSettings.nodes.map((node) =>
    node.role === "worker" ? { ...node, address } : node,
  );
  const root = project({ "patches/global/a.yaml": patch });
  return readStack(root, "Pulumi.home.yaml", { ...defaultSettings, nodes, ...settings });
}

test.each([
  ["v1.13", "10.100.0.11", /w1: .*Service subnet 10.96.0.0\/12.*cluster.network.serviceSubnets/],
  ["v1.14", "10.244.1.11", /w1: .*pod subnet 10.244.0.0\/16.*KubeNetworkConfig.podSubnets/],
])("with the contract %s, the address %s is refused", async (talosContract, address, error) => {
  await expect(read(address, undefined, { talosContract })).rejects.toThrow(error);
});

test.each([
  ["another subnet", "cluster: { network: { serviceSubnets: [10.43.0.0/16] } }", {}],
  [
    "a second address",
    "machine: { network: { interfaces: [{ interface: eth1, addresses: [10.0.1.2/24] }] } }",
    {},
  ],
  ["its name in phoebe:allow", undefined, { allow: ["check/address-overlap/w1"] }],
])("it is accepted with %s", async (_, patch, settings) => {
  await expect(read("10.100.0.11", patch, settings)).resolves.toBeDefined();
});

const volume = (match: string) => `apiVersion: v1alpha1
kind: UserVolumeConfig
name: data
provisioning: { diskSelector: { match: "${match}" }, minSize: 20GiB }
`;
const limit =
  "---\napiVersion: v1alpha1\nkind: VolumeConfig\nname: EPHEMERAL\nprovisioning: { maxSize: 30GiB }";

test.each([
  [volume("system_disk"), true],
  [volume("system_disk") + limit, false],
  [volume("!system_disk"), false],
  [volume("system_disk || disk.rotational"), false],
])("a volume that EPHEMERAL leaves no space gets a warning: case %#", async (patch, warns) => {
  const { warnings } = await read("10.0.0.21", patch);
  expect(/u-data gets no space.*maxSize/.test(warnings.join())).toBe(warns);
});
