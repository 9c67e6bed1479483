/** Decides which simulated machines a lab has. */
import type { Cluster, Node } from "../config/schema.ts";

/** A simulated machine in `lab.json`. */
export interface MachineSpec {
  /** The hostname of the first node that was declared at its address. */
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

/**
 * Adds a machine for each new node, and powers off the machines of other stacks. As with
 * real hardware, a machine keeps running when its node is renamed or no longer declared.
 *
 * @param models - Hardware models for new machines, by hostname.
 */
export function assignMachines(
  { stack, machines }: { stack: string; machines: MachineSpec[] },
  { nodes, talosVersion }: Cluster,
  models: Readonly<Record<string, string>>,
): void {
  for (const { hostname: name, address, arch, installDisk } of nodes) {
    const assignment = { address, stack, disk: diskPropertiesOf(installDisk), off: false };
    const existing =
      machines.find((machine) => machine.address === address) ??
      machines.find((machine) => machine.name === name);
    if (existing) Object.assign(existing, assignment);
    else machines.push({ name, arch, talos: talosVersion, hardware: models[name], ...assignment });
  }
  for (const machine of machines) machine.off = machine.stack !== stack;
}

/** Reads a selector, or the equality tests in a CEL expression. */
function diskPropertiesOf(installDisk: Node["installDisk"]): MachineSpec["disk"] {
  if (typeof installDisk !== "string") return installDisk;
  const tests = [...installDisk.matchAll(/\bdisk\.(\w+) *== *(["'])(.*?)\2/g)];
  return Object.fromEntries(tests.map(([, property, , value]) => [property, value]));
}
