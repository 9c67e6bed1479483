/** Finds the files that a node has on its EPHEMERAL partition, through the Talos API. */
import pMap from "p-map";
import type { FileEntry, TalosQueries } from "../../../clients/talos/api.ts";
import { RetryableError } from "../../../util/errors.ts";
import { isWithin, relate } from "./disposable.ts";

/** What is known about a node's directories, as absolute paths or patterns. */
export interface Layout {
  /** The paths that are neither searched nor reported, except for any `volumes` inside them. */
  readonly ignored: readonly string[];
  /** The paths that are reported one by one, and not as a part of the directory around them. */
  readonly volumes: readonly string[];
}

/** How many directories `hasContent` lists before it gives up and assumes that there is data. */
const maxListings = 20;

/**
 * Lists the files and directories that have content and are not ignored. A directory is entered
 * only to reach a path of the layout, so an unknown directory is reported as a whole. Empty
 * directories, which pods leave behind, do not count, nor do empty files, links and sockets.
 *
 * @throws {RetryableError} If a request fails, or /var is not mounted.
 */
export async function findContent(
  talos: TalosQueries,
  address: string,
  layout: Layout,
): Promise<string[]> {
  const inspect = async (path: string, entry: FileEntry): Promise<string[]> => {
    const action = selectAction(path, entry, layout);
    if (action === "enter") return enter(path);
    if (action === "skip") return [];
    if (action === "report") return [path];
    return (await hasContent(talos, address, path, "listed")) ? [path] : [];
  };
  const enter = async (directory: string): Promise<string[]> => {
    const entries = (await talos.listFiles(address, directory)) ?? [];
    // Until EPHEMERAL is mounted, /var is an empty directory.
    if (directory === "/var" && !entries.some(({ name }) => name === "lib"))
      throw new RetryableError("its EPHEMERAL partition is not mounted");
    const found = pMap(entries, (entry) => inspect(`${directory}/${entry.name}`, entry), {
      concurrency: 4,
    });
    return (await found).flat();
  };

  // /opt is an overlay whose writable layer is on EPHEMERAL.
  return [...(await enter("/var")), ...(await enter("/opt"))];
}

/**
 * Decides what to do with an entry. `enter` judges each entry of a directory by itself, and
 * `search` reports the whole directory if there is any content below it.
 */
function selectAction(
  path: string,
  { type, bytes }: FileEntry,
  { ignored, volumes }: Layout,
): "enter" | "search" | "report" | "skip" {
  const leadsTo = (patterns: readonly string[]) =>
    type === "directory" && patterns.some((pattern) => relate(path, pattern) === "above");
  // The ignored paths and the volumes that contain this entry. A volume takes precedence over an
  // ignored path around it: /var/lib/vector is ignored, but a volume inside it is not.
  const ignoredAround = ignored.filter((pattern) => isWithin(path, pattern));
  const volumesAround = volumes.filter((pattern) => isWithin(path, pattern));
  const holdsVolume = (outer: string) => volumesAround.some((volume) => isWithin(volume, outer));
  const isIgnored = ignoredAround.some((pattern) => !holdsVolume(pattern));

  if (leadsTo(volumes)) return "enter";
  if (isIgnored) return "skip";
  if (leadsTo(ignored)) return "enter";
  if (type === "directory") return "search";
  return type === "file" && bytes > 0 ? "report" : "skip";
}

/**
 * Whether a directory has, or may have, a file that is not empty.
 *
 * The client removes line breaks from the names that it lists, so a directory that has one in its
 * name is listed, but is then not found. Such a directory is assumed to have content.
 *
 * @param origin - `listed` if `root` comes from a listing. A `given` root that is missing is empty.
 */
export async function hasContent(
  talos: TalosQueries,
  address: string,
  root: string,
  origin: "listed" | "given" = "given",
): Promise<boolean> {
  const queue = [root];
  for (const [index, directory] of queue.entries()) {
    if (index === maxListings) return true;
    const entries = await talos.listFiles(address, directory);
    if (!entries) return directory !== root || origin === "listed";
    for (const { name, type, bytes } of entries) {
      if (type === "file" && bytes > 0) return true;
      if (type === "directory") queue.push(`${directory}/${name}`);
    }
  }
  return false;
}
