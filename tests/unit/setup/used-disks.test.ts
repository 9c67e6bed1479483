/** What `phoebe init` makes of disks whose content Talos does not discover. */

import { expect, test } from "vitest";
import { parse } from "yaml";
import { inspectMachine } from "../../../cli/init/inspect.ts";
import type { Talos } from "../../../lib/clients/talos/client.ts";
import { type Disk, dataOn, generateStackFiles } from "../../../lib/setup/new-stack.ts";
import { machine } from "./new-stack.fixtures.ts";

/** The disks of a machine: sda has an MBR, sdb has exFAT, and sdc is blank. */
async function inspectDisks(): Promise<readonly Disk[]> {
  const disk = (id: string, symlinks: string[] = []) => {
    return { id, dev_path: `/dev/${id}`, size: 1e12, transport: "sata", serial: id, symlinks };
  };
  const resources: Record<string, { id?: string; [field: string]: unknown }[]> = {
    version: [{ version: "v1.14.1" }],
    disks: [disk("sda"), disk("sdb", ["/dev/disk/by-uuid/1234e567"]), disk("sdc")],
    links: [{ id: "eth0", type: "ether" }],
    addresses: [{ address: "192.0.2.5/24", linkName: "eth0" }],
  };
  const get = async (_: string, type: string) =>
    (resources[type] ?? []).map(({ id, ...spec }) => ({ metadata: { id }, spec }));
  const talos = {
    maintenanceApi: { get },
    machineFacts: async () => ({ schematic: "" }),
    diskContents: async () => [{ device: "/dev/sda1", parent: "/dev/sda" }],
    architecture: async () => "amd64",
  };
  return (await inspectMachine(talos as unknown as Talos, "192.0.2.5")).disks;
}

test("an MBR and an unknown filesystem are shown as data", async () => {
  expect((await inspectDisks()).map(dataOn)).toEqual([
    ["a partition"],
    ["an unknown filesystem"],
    [],
  ]);
});

test.each([
  [0, ["sda#1"]],
  [1, ["1234e567"]],
  [2, undefined],
])("the stack file for disk %i has the eraseData %j", async (index, eraseData) => {
  const disks = await inspectDisks();
  const disk = disks[index] as Disk;
  const { stackFile } = generateStackFiles({
    name: "home",
    nodes: [{ hostname: "c1", role: "controlplane", machine: machine(1, { disks }), disk }],
    vip: undefined,
    versions: { talosVersion: "v1.14.1", talosContract: "v1.14", kubernetesVersion: "v1.35.1" },
    secrets: undefined,
  });
  expect(parse(stackFile).config["phoebe:nodes"][0].eraseData).toEqual(eraseData);
});
