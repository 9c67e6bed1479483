/** The text that `phoebe init` prints. */

import {
  type Disk,
  dataOn,
  describeDisk,
  hasTalos,
  type Machine,
  type NewStack,
} from "../../lib/setup/new-stack.ts";
import { createStackCommands, formatNextSteps } from "../next-steps.ts";

/** Describes a disk and its contents in one line. */
export function formatDisk(disk: Disk): string {
  const serial = disk.serial ?? disk.wwid ?? "no serial number";
  const name = `${disk.dev_path}  ${describeDisk(disk)}, ${serial}`;
  if (hasTalos(disk)) return `${name} (has Talos)`;
  const data = dataOn(disk).join(", ");
  return data ? `${name} (has data: ${data})` : name;
}

/** Lists a machine's hardware and the extensions that it needs. */
export function formatMachine(machine: Machine): string {
  const details = [
    `Talos ${machine.talosVersion}, MAC address ${machine.mac}`,
    ...machine.disks.map(formatDisk),
    ...machine.extensions.map(({ name, why }) => `${name} (${why})`),
  ];
  const lines = [`${machine.address}  ${machine.title}`, ...details.map((line) => `  ${line}`)];
  // The leftover data hint is not wrapped, so that the user can copy its command.
  return [...lines.map(wrap), ...formatLeftoverData(machine)].join("\n");
}

/** Breaks a line between words at 100 columns, and indents the rest. */
function wrap(line: string): string {
  const indent = "      ";
  const end = line.lastIndexOf(" ", 100);
  if (line.length <= 100 || end < indent.length) return line;
  return `${line.slice(0, end)}\n${wrap(indent + line.slice(end + 1))}`;
}

function formatLeftoverData({ address, disks }: Machine): string[] {
  const ephemeral = disks
    .flatMap(({ volumes }) => volumes)
    .find((volume) => volume.partition_label === "EPHEMERAL");
  if (!ephemeral) return [];
  return [
    "  It still has data from a previous cluster. To erase that data:",
    `    talosctl -n ${address} wipe disk ${ephemeral.id} --insecure --drop-partition`,
  ];
}

/** Says what was written, and which disks the next step erases. */
export function formatNewStack({ name, nodes, secrets }: NewStack): string {
  return [
    `Wrote Pulumi.${name}.yaml and stacks/${name}/.`,
    ...(secrets
      ? []
      : [
          `Back up stacks/${name}/talsecret.yaml: it holds the cluster's keys, and git ignores it.`,
        ]),
    "",
    "No machine has changed yet. These disks will be erased when pulumi up installs Talos:",
    ...nodes.map(
      ({ hostname, machine, disk }) => `  ${hostname} (${machine.address})  ${formatDisk(disk)}`,
    ),
  ]
    .map(wrap)
    .join("\n");
}

/** Says how to bring the new stack up. */
export function formatInitSteps(stack: string): string {
  const kubeconfig = `npx --offline phoebe kubeconfig --stack ${stack} --merge`;
  return formatNextSteps([...createStackCommands(stack), "pulumi up", kubeconfig]);
}
