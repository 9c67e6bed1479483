/** Decides which simulated machines a lab has. */
import { archOf, readSchematics } from "../lib/config/machines/schematic.ts";
import type { Cluster, Node } from "../lib/config/schema.ts";
import { attempt, UserError } from "../lib/util/errors.ts";

/** A simulated machine in `lab.json`. */
export interface MachineSpec {
  /** Unique: the hostname of its first node, followed by the address if that name was taken. */
  readonly name: string;
  readonly address: string;
  readonly arch: string;
  /** The Talos version of its installation medium. */
  readonly talos: string;
  /** A model from `machines/machine/hardware.yaml`. */
  readonly hardware?: string;
  /** The properties of an extra disk, so that the node's disk selector matches one. */
  disk?: Record<string, string | undefined>;
  /** The stack that last declared it. */
  stack: string;
  off: boolean;
}

/** Sets each node's `arch`, which an overlay implies. The preview reports an invalid schematic. */
export function withArchitectures(root: string, cluster: Cluster): Cluster {
  const schematics = attempt(() => readSchematics(root, cluster));
  if (schematics instanceof UserError) return cluster;
  const nodes = cluster.nodes.map((node) => ({
    ...node,
    arch: archOf({ ...node, schematic: schematics.get(node.hostname) ?? { text: "" } }),
  }));
  return { ...cluster, nodes };
}

/**
 * Adds a machine for each new node, and powers off the machines of other stacks. As with
 * real hardware, a machine keeps running when its node is renamed or no longer declared. It
 * follows its node to a new address, unless another node is declared at the old one.
 *
 * @param models - Hardware models for new machines, by hostname.
 */
export function assignMachines(
  { stack, machines }: { stack: string; machines: MachineSpec[] },
  { nodes, talosVersion }: Cluster,
  models: Readonly<Record<string, string>>,
): void {
  const declaredAddresses = new Set(nodes.map(({ address }) => address));
  for (const { hostname, address, arch = "amd64", installDisk } of nodes) {
    const assignment = { address, stack, disk: diskPropertiesOf(installDisk), off: false };
    const sameAddress = machines.find((machine) => machine.address === address);
    const sameName = machines.find((machine) => machine.name === hostname);

    if (sameAddress) {
      Object.assign(sameAddress, assignment);
    } else if (sameName && !declaredAddresses.has(sameName.address)) {
      Object.assign(sameName, assignment);
    } else {
      const name = sameName ? `${hostname}-${address}` : hostname;
      machines.push({ name, arch, talos: talosVersion, hardware: models[hostname], ...assignment });
    }
  }
  for (const machine of machines) machine.off = machine.stack !== stack;
}

/** Returns the disk properties that a device, a selector or a CEL expression's equalities need. */
function diskPropertiesOf(installDisk: Node["installDisk"]): MachineSpec["disk"] {
  if (typeof installDisk !== "string") return installDisk;
  if (installDisk.startsWith("/dev/")) return { dev_path: installDisk };
  const tests = [...installDisk.matchAll(/\bdisk\.(\w+) *== *(["'])(.*?)\2/g)];
  return Object.fromEntries(tests.map(([, property, , value]) => [property, value]));
}
