/** The schematics behind the simulation's IDs, and the kernel command lines that they lead to. */

import type { Json, MachineConfig } from "./machine-config.ts";

const withArguments = (...extraKernelArgs: string[]) => ({ customization: { extraKernelArgs } });

/** By ID. `plain` is the empty schematic, and any other ID has one extension of that name. */
const schematics: Record<string, Json> = {
  iommu: withArguments("iommu=pt"),
  iommuTwice: withArguments("iommu=pt", "iommu=pt"),
  iommuOff: withArguments("iommu=off"),
  noPti: withArguments("-pti"),
  oldLinkNames: withArguments("net.ifnames=0"),
  token: withArguments("agent.url=https://example.org/?token=Hunter2"),
  board: { overlay: { image: "siderolabs/sbc-raspberrypi", name: "rpi_generic" } },
};

/** Returns the ID of the schematic with these official extensions, such as `nut-client`. */
export const schematicWith = (...extensions: string[]) =>
  ["with", ...extensions].join("__").replaceAll("-", "_");

/** The inverse of `schematicWith`. Empty for any other ID. */
export const extensionsOf = (id: string): string[] =>
  id.startsWith("with__") ? id.replaceAll("_", "-").split("--").slice(1) : [];

/** Returns a schematic's YAML. */
export function schematicTextOf(id: string): string {
  if (id === "plain") return "customization: {}\n";
  if (schematics[id]) return JSON.stringify(schematics[id]);
  const names =
    extensionsOf(id)
      .map((name) => `siderolabs/${name}`)
      .join(", ") || id;
  return `customization: { systemExtensions: { officialExtensions: [${names}] } }`;
}

/** Returns the kernel arguments that an image has besides Talos's defaults. */
export const imageArgumentsOf = (id: string): string[] =>
  schematics[id]?.customization?.extraKernelArgs ?? [];

/**
 * Returns the arguments that the installer writes for GRUB. Undefined if it uses the image's.
 *
 * @param running - The machine's present arguments, a few of which Talos passes on.
 * @param readsExtraArguments - True for an installation, and for an upgrade before Talos 1.13.
 */
export function grubArgumentsFor(
  config: MachineConfig | undefined,
  running: readonly string[],
  readsExtraArguments: boolean,
): string[] | undefined {
  const install = config?.machine.install;
  if (!install || install.grubUseUKICmdline) return undefined;
  const preserved = running.filter((argument) => argument.startsWith("net.ifnames="));
  return [...(readsExtraArguments ? (install.extraKernelArgs ?? []) : []), ...preserved];
}

/** Returns the command line with these extra arguments, of which `-name` removes a default. */
export function commandLineWith(extra: readonly string[]): string {
  const defaults = ["talos.platform=metal", "slab_nomerge", "pti=on"];
  const kept = defaults.filter((each) => !extra.includes(`-${each.split("=")[0]}`));
  return [...kept, ...extra.filter((each) => !each.startsWith("-"))].join(" ");
}
