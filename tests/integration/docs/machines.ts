import type { Machine } from "../../../lib/setup/new-stack.ts";

/** Returns a machine in maintenance mode, at 192.168.1.1<number>. */
export function newMachine(number: number): Machine {
  const [address, mac] = [`192.168.1.1${number}`, `02:00:00:00:00:0${number}`];
  const disk = {
    id: "nvme0n1",
    dev_path: "/dev/nvme0n1",
    size: 500e9,
    pretty_size: "500 GB",
    transport: "nvme",
  };
  return {
    address,
    mac,
    identifiers: { mac },
    network: `${address}/24`,
    networks: [`${address}/24`],
    nameservers: [],
    talosVersion: "v1.15.0",
    secureBoot: false,
    platform: "metal",
    arch: "amd64",
    title: "Mini PC",
    disks: [{ ...disk, serial: `S5GX000${number}`, volumes: [] }],
    image: {},
    extensions: [],
  };
}
