/**
 * Reads the hardware of a machine in maintenance mode, and evaluates its config's selectors against
 * it.
 */

import type { MachineFacts, NetworkLink } from "../../clients/talos/api.ts";
import { selectDisks } from "../../machine-config/install-disk.ts";
import { findLinkUses, type LinkUse } from "../../machine-config/links.ts";
import { overlaps } from "../../machine-config/lookup.ts";
import { changesBetween } from "../../machine-config/parse.ts";
import { volumeLayoutIn } from "../../machine-config/volume-layout.ts";
import type { ReadContext } from "../model/context.ts";
import type { InstallDisks } from "./install-disk.ts";

/** A machine's facts, compared with its config. */
export interface ObservedFacts extends MachineFacts {
  readonly linkUses: readonly LinkUse[];
  /** The paths of the disks that each volume selects, by its ID. Absent if that is unknown. */
  readonly volumeDisks: ReadonlyMap<string, readonly string[]>;
}

/** The path of the disk that Talos will run from, if that is known. */
export const systemDiskOf = (disks: InstallDisks | undefined) =>
  disks?.talosOn ?? disks?.selected?.[0];

/** @throws {ClientError} If a request fails. */
export async function readMachineFacts(
  { talos }: ReadContext,
  address: string,
  config: string,
  disks: InstallDisks | undefined,
): Promise<ObservedFacts> {
  const facts = await talos.machineFacts(address);
  const systemDisk = systemDiskOf(disks);
  const writable = disks?.all.filter(({ readonly }) => !readonly) ?? [];
  const { ephemeral, others } = volumeLayoutIn(config);
  const volumeDisks = new Map<string, string[]>();
  for (const { id, selector } of systemDisk ? [ephemeral, ...others] : []) {
    const selected = await selectDisks(selector, writable, systemDisk);
    if (selected)
      volumeDisks.set(
        id,
        selected.map(({ dev_path }) => dev_path),
      );
  }
  return { ...facts, linkUses: await findLinkUses(config, facts.links), volumeDisks };
}

/** A running node's links, and how its config uses them before and after an edit. */
export interface EditedLinks {
  readonly links: readonly NetworkLink[];
  readonly before: readonly LinkUse[];
  readonly after: readonly LinkUse[];
}

/**
 * Reads a running node's links. Undefined unless the edit is about links or virtual IPs.
 *
 * @throws {ClientError} If the request fails.
 */
export async function readEditedLinks(
  { talos }: ReadContext,
  address: string,
  active: string,
  declared = active,
): Promise<EditedLinks | undefined> {
  const editsLinks = changesBetween(active, declared).some(
    ({ path }) => overlaps(path, "links") || overlaps(path, "virtualIps"),
  );
  if (!editsLinks) return undefined;
  const links = await talos.links(address, "configured");
  const before = await findLinkUses(active, links);
  // The active config's bonds, bridges and VLANs only stay if the declared one creates them too.
  // A link that the config merely uses comes from the kernel arguments or the platform, and stays.
  const isLogical = ({ kind = "" }: NetworkLink) => ["bond", "bridge", "vlan"].includes(kind);
  const otherLinks = links.filter((link) => !isLogical(link));
  const usesWithoutLogical = await findLinkUses(active, otherLinks);
  const isCreated = (link: NetworkLink) =>
    isLogical(link) &&
    usesWithoutLogical.some(({ name, missing }) => name === link.id && !missing.includes(name));
  const lasting = links.filter((link) => !isCreated(link));
  return { links, before, after: await findLinkUses(declared, lasting) };
}
