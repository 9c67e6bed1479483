import type { Disk, Machine } from "../../../lib/setup/new-stack.ts";

export const disk = (id: string, other: Partial<Disk> = {}): Disk => ({
  id,
  dev_path: `/dev/${id}`,
  size: 500e9,
  pretty_size: "500 GB",
  transport: "nvme",
  serial: `serial-${id}`,
  volumes: [],
  ...other,
});

export const machine = (number: number, other: Partial<Machine> = {}): Machine => ({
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
