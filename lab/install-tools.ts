/** Fills the tool cache. */
import { existsSync, mkdirSync, renameSync, rmSync } from "node:fs";
import pMap from "p-map";
import { UserError } from "../lib/util/errors.ts";
import { ChecksumError, downloadInto, isOnline } from "./download.ts";
import { buildInto } from "./go.ts";
import { lock } from "./lock.ts";
import { log, withStatus } from "./log.ts";
import { folderOf, kubernetesVersions, type Tool, toolCache } from "./tools.ts";

/** More builds at once would compile the libraries that they share several times. */
const concurrentBuilds = 2;

/** Whether a tool has yet to be downloaded or built. */
export const isMissing = (tool: Tool) => !existsSync(folderOf(tool));

/**
 * Downloads the tools that are missing, and builds those that cannot be downloaded.
 *
 * @throws {UserError} If a checksum is wrong, or a tool can be neither downloaded nor built.
 */
export async function ensureTools(tools: readonly Tool[]): Promise<void> {
  if (!tools.some(isMissing)) return;
  mkdirSync(toolCache, { recursive: true, mode: 0o700 });
  const release = await lock(toolCache, "waiting for another lab to install its tools");
  try {
    await pMap(tools.filter(isMissing), tryDownload);
    const builds = tools.filter(isMissing).map(prepareBuild);
    await pMap(builds, (build, index) => build(`${index + 1} of ${builds.length}`), {
      concurrency: concurrentBuilds,
    });
  } finally {
    release();
  }
}

/** Whether a download is worth trying. A file with a pinned checksum may be on a private server. */
async function canDownload({ downloads: [first] }: Tool): Promise<boolean> {
  return first !== undefined && ("sha256" in first || isOnline());
}

async function tryDownload(tool: Tool): Promise<void> {
  if (!(await canDownload(tool))) return;
  const download = async (folder: string) => {
    for (const file of tool.downloads) await downloadInto(folder, file);
  };
  try {
    await withStatus(`downloading ${tool.name}`, `downloaded ${tool.name}`, () =>
      install(tool, download),
    );
  } catch (error) {
    if (error instanceof ChecksumError) throw error;
    log(`${tool.name}: ${(error as Error).message}`);
  }
}

/**
 * Returns a function that builds a tool, and shows its position in the queue, such as "2 of 6".
 * It throws immediately if the tool cannot be built, so that the user does not first wait minutes
 * for other builds.
 */
function prepareBuild(tool: Tool): (position: string) => Promise<void> {
  const { source } = tool;
  const title = `${tool.name} ${tool.version}`;
  if (!source)
    throw new UserError(
      `${title} could not be downloaded and cannot be built. Without internet access, the lab ` +
        `supports Kubernetes ${kubernetesVersions().join(" and ")}.`,
    );
  const build = (folder: string) => buildInto(folder, source);
  return (position) =>
    withStatus(`building ${title} (${position})`, `built ${title}`, () => install(tool, build));
}

/** Fills a temporary folder and renames it, so that a crash leaves no partial tool. */
async function install(tool: Tool, fill: (folder: string) => Promise<void>): Promise<void> {
  const staging = `${folderOf(tool)}.unfinished`;
  rmSync(staging, { recursive: true, force: true });
  mkdirSync(staging, { mode: 0o700 });
  await fill(staging);
  renameSync(staging, folderOf(tool));
}
