/** Clusters whose machines have extensions, kernel modules and graphics cards. */

import { type Card, moduleDocument, serviceDocument } from "../model/extensions.ts";
import { type Patch, parseConfig } from "../model/machine-config.ts";
import { schematicWith } from "../model/schematics.ts";
import { type Setup, Simulation } from "../simulation.ts";

/** The extensions of a node's schematic, and the patches that go with them. */
export interface Equipment {
  readonly extensions: readonly string[];
  readonly patches: readonly Patch[];
}

export const equip = (extensions: readonly string[], ...patches: Patch[]): Equipment => ({
  extensions,
  patches,
});

export const bare = equip([]);
export const nut = equip(["nut-client"], serviceDocument("nut-client", "UPS=shed"));
export const nvidia = equip(
  ["nonfree-kmod-nvidia-lts", "nvidia-container-toolkit-lts"],
  moduleDocument("nvidia"),
  moduleDocument("nvidia_uvm"),
);
export const tailscale = (setting: string) =>
  equip(["tailscale"], serviceDocument("tailscale", setting));

/** Replaces the schematic and all patches of the nodes whose hostname matches. */
export function declare({ stack }: Simulation, { extensions, patches }: Equipment, only = /./) {
  const schematicId = extensions.length > 0 ? schematicWith(...extensions) : "plain";
  for (const node of stack.nodes)
    if (only.test(node.hostname)) Object.assign(node, { schematicId, patches: [...patches] });
}

/** A running cluster. The nodes that match `on` have the equipment, and the card. */
export async function equipped(
  equipment: Equipment,
  { on = /./, card, ...setup }: Setup & { readonly on?: RegExp; readonly card?: Card } = {},
): Promise<Simulation> {
  const sim = new Simulation({ workers: 2, ...setup });
  declare(sim, equipment, on);
  for (const { hostname, machineConfig, schematicId } of sim.stack.declare().nodes) {
    const machine = sim.machine(hostname);
    machine.card = on.test(hostname) ? card : undefined;
    machine.installed = { ...machine.image, schematicId };
    machine.persisted = parseConfig(machineConfig);
    machine.boot();
    sim.oracle.generations.set(machine, 1);
  }
  sim.cluster.bootstrap(sim.machine("c1"));
  sim.wait(600);
  const { outcome, error } = await sim.up();
  sim.assert(outcome === "succeeded", `the first run stops: ${error}`);
  sim.wait(600);
  return sim;
}

/** The hostnames of the nodes whose boot waits for an extension, or whose service keeps exiting. */
export const stuckIn = ({ cluster }: Simulation) =>
  cluster.machines
    .filter(
      ({ extensions, started }) =>
        extensions.holdsBoot ||
        [...started.values()].some(({ config }) => config.includes("EXITS")),
    )
    .map(({ hostname }) => hostname);

/** The hostnames of the nodes whose graphics card has no driver. */
export const driverlessIn = ({ cluster }: Simulation) =>
  cluster.machines.flatMap(({ hostname, card, extensions }) =>
    card && !extensions.driver ? hostname : [],
  );
