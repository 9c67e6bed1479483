/** Reads what a machine in maintenance mode has, and evaluates its config's selectors against it. */

import type { MachineFacts, NetworkLink } from "../../clients/talos/api.ts";
import { selectDisks } from "../../machine-config/install-disk.ts";
import { findLinkUses, type LinkUse } from "../../machine-config/links.ts";
import { overlaps } from "../../machine-config/lookup.ts";
import { changesBetween } from "../../machine-config/parse.ts";
import { volumeLayoutIn } from "../../machine-config/volume-layout.ts";
import type { ReadContext } from "../model/context.ts";
import { orUnknown } from "../model/wait.ts";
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

/** The links of a config that a machine lacks, and those that it has. */
export interface MissingLinks {
  readonly uses: readonly LinkUse[];
  readonly links: readonly NetworkLink[];
}

/** Finds the links that an edit names and a running node lacks. It is only for a warning. */
export async function readMissingLinks(
  { talos }: ReadContext,
  address: string,
  active: string,
  declared = active,
): Promise<MissingLinks | undefined> {
  const findNew = async (links: readonly NetworkLink[]) => {
    const known = (await findLinkUses(active, links)).flatMap(({ missing }) => missing);
    return (await findLinkUses(declared, links)).filter(({ missing }) =>
      missing.some((name) => !known.includes(name)),
    );
  };
  const editsLinks = changesBetween(active, declared).some(
    ({ path }) => overlaps(path, "links") || overlaps(path, "virtualIps"),
  );
  const links = editsLinks ? await orUnknown(talos.links(address, "configured")) : undefined;
  const uses = links ? await findNew(links) : [];
  return links && uses.length > 0 ? { uses, links } : undefined;
}
