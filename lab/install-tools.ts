/** Fills the tool cache. */
import { existsSync, mkdirSync, renameSync, rmSync } from "node:fs";
import { join } from "node:path";
import pMap from "p-map";
import { ChecksumError, downloadInto, NotPublishedError } from "../lib/clients/net/download.ts";
import { UncheckedError, UserError } from "../lib/util/errors.ts";
import { buildInto, hasUsableGo, isInWorkspace } from "./go.ts";
import { lock } from "./lock.ts";
import { log, withStatus } from "./log.ts";
import { fromMirror, isOnline } from "./publishers.ts";
import { writeScript } from "./shell.ts";
import {
  folderOf,
  goToolchain,
  kubernetesVersions,
  simulatedTalos,
  type Tool,
  toolCache,
} from "./tools.ts";

/** Whether a tool has yet to be downloaded or built. */
export const isMissing = (tool: Tool) => !existsSync(folderOf(tool));

/**
 * Downloads the tools that are missing, and builds those that cannot be downloaded.
 *
 * @throws {UserError} If a checksum is wrong, a version does not exist, or a build fails.
 * @throws {UncheckedError} If a tool that cannot be built cannot be downloaded at the moment.
 */
export async function ensureTools(wanted: readonly Tool[]): Promise<void> {
  const tools = wanted.flatMap((tool) => (tool.script ? [tool.script.runs, tool] : [tool]));
  if (!tools.some(isMissing)) return;
  const release = await lock(toolCache, "waiting for another lab to install its tools");
  try {
    for (const tool of tools.filter(isMissing)) {
      const { script } = tool;
      if (script) await install(tool, (to) => writeScript(join(to, script.program), script.lines));
    }
    // These come first, so that the user does not wait minutes for others before one fails.
    for (const tool of tools) if (isMissing(tool) && !tool.source) await requireDownload(tool);
    await pMap(tools.filter(isMissing), tryDownload);
    await buildAll(tools.filter(isMissing) as Required<Tool>[]);
  } finally {
    release();
  }
}

/**
 * Makes `go` work in this process and its children. If Go is missing or too old, this puts the lab's
 * own Go on the PATH, and downloads it the first time.
 *
 * @throws {UserError} If the download fails or its checksum is wrong.
 */
export async function ensureGo(): Promise<void> {
  if (await withStatus("looking for Go", "looked for Go", hasUsableGo)) return;
  const go = goToolchain();
  // Go has its own lock, because the caller may hold the lock of the whole cache.
  const release = await lock(folderOf(go), "waiting for another lab to download Go");
  try {
    if (isMissing(go)) await download(go);
  } catch (error) {
    if (error instanceof ChecksumError) throw error;
    throw new UserError(
      `The lab needs Go ${go.version} or later, and could not download it. Try again with internet ` +
        `access, or install it from https://go.dev/dl. ${(error as Error).message}`,
    );
  } finally {
    release();
  }
  process.env.PATH = `${folderOf(go)}/bin:${process.env.PATH}`;
  // The user's values of these two variables could lead back to an older Go.
  process.env.GOTOOLCHAIN = "local";
  process.env.GOROOT = "";
}

function download(tool: Tool): Promise<void> {
  const fill = async (folder: string) => {
    for (const file of tool.downloads) await downloadInto(folder, fromMirror(file));
  };
  return withStatus(`downloading ${tool.name}`, `downloaded ${tool.name}`, () =>
    install(tool, fill),
  );
}

async function tryDownload(tool: Tool): Promise<void> {
  if (tool.downloads.length === 0 || !(await isOnline())) return;
  try {
    await download(tool);
  } catch (error) {
    if (error instanceof ChecksumError) throw error;
    log(`${tool.name}: ${(error as Error).message}`);
  }
}

/** Downloads a tool that cannot be built. Its errors have one line, which a machine may quote. */
async function requireDownload(tool: Tool): Promise<void> {
  const title = `${tool.name} ${tool.version}`;
  try {
    await download(tool);
  } catch (error) {
    if (error instanceof ChecksumError) throw error;
    const { message } = error as Error;
    if (error instanceof NotPublishedError)
      throw new UserError(`${title} is not published. Check the version. ${message}`);
    throw new UncheckedError(
      `${title} could not be downloaded and cannot be built. Without internet access, the lab ` +
        `supports Talos up to ${simulatedTalos}, and Kubernetes ` +
        `${kubernetesVersions().join(" and ")}. ${message}`,
    );
  }
}

/**
 * Builds the tools of the Go workspace beside the others. Within each group, the tools share most of
 * their libraries, and builds that run at once would both compile them.
 */
async function buildAll(tools: readonly Required<Tool>[]): Promise<void> {
  if (tools.length > 0) await ensureGo();
  let started = 0;
  const groups = Map.groupBy(tools, ({ source }) => isInWorkspace(source.module));
  await pMap(groups.values(), async (group) => {
    for (const tool of group) await build(tool, `${++started} of ${tools.length}`);
  });
}

/** Builds a tool, and shows its position in the queue, such as "2 of 6". */
function build(tool: Required<Tool>, position: string): Promise<void> {
  const title = `${tool.name} ${tool.version}`;
  return withStatus(`building ${title} (${position})`, `built ${title}`, () =>
    install(tool, (folder) => buildInto(folder, tool.source)),
  );
}

/** Fills a temporary folder and renames it, so that a crash leaves no partial tool. */
async function install(tool: Tool, fill: (folder: string) => unknown): Promise<void> {
  const staging = `${folderOf(tool)}.unfinished`;
  rmSync(staging, { recursive: true, force: true });
  mkdirSync(staging, { recursive: true, mode: 0o700 });
  await fill(staging);
  renameSync(staging, folderOf(tool));
}
