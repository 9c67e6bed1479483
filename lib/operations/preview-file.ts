/**
 * The private file through which the preview of a `pulumi up` passes its limits to the update. The
 * preview and the update are separate processes, linked only by the `pulumi` process that starts
 * both. With `phoebe up`, that command takes the place of the `pulumi` process.
 */

import { createHash } from "node:crypto";
import { existsSync, readdirSync, rmSync, statSync } from "node:fs";
import { hostname } from "node:os";
import { join } from "node:path";
import { describeProcess, type ProcessInfo } from "../clients/pulumi-process.ts";
import { readPidScope } from "../clients/system.ts";
import { makeFolder, writeAtomically } from "../util/files.ts";
import { assertNoCommittedLink } from "../util/git.ts";
import { readSavedPlan, type SavedPlan } from "./binding.ts";

/** Relative to the project. */
export const previewFolder = ".phoebe/previews";
/** How long a file is kept if its process cannot be looked up, as in another container. */
const maxAgeMs = 7 * 86_400_000;

type Preview = Pick<SavedPlan, "binding" | "warned">;

/** Names the PID namespace and the boot, outside of which a PID means nothing. */
const pidScope = () =>
  createHash("sha256")
    .update(readPidScope() ?? hostname())
    .digest("hex")
    .slice(0, 12);

/** Returns the path of a command's file. Files whose names extend it are cleaned up with it. */
export const previewFileOf = (root: string, { pid, startTime }: ProcessInfo) =>
  join(root, previewFolder, `${pidScope()}-${pid}-${startTime}.json`);

/** Creates the private folder for these files. */
export function makePreviewFolder(root: string): void {
  makeFolder(join(root, previewFolder), 0o700);
  writeAtomically(join(root, previewFolder, ".gitignore"), "*\n");
}

/** Writes the file of a `pulumi` process, or replaces it. */
export function writePreviewFile(root: string, pulumi: ProcessInfo, content: Preview): void {
  makePreviewFolder(root);
  writeAtomically(previewFileOf(root, pulumi), JSON.stringify(content), 0o600);
}

/**
 * Reads and deletes the file of a `pulumi` process. Undefined if it ran no preview.
 *
 * @throws {UserError} If the file is damaged.
 */
export function takePreviewFile(root: string, pulumi: ProcessInfo): Preview | undefined {
  const path = previewFileOf(root, pulumi);
  if (!existsSync(path)) return undefined;
  try {
    const { binding, warned } = readSavedPlan(path);
    return { binding, warned };
  } finally {
    rmSync(path, { force: true });
  }
}

/** Deletes the files of previews that were declined or interrupted. It never throws. */
export function removeAbandonedPreviews(root: string): void {
  const folder = join(root, previewFolder);
  try {
    assertNoCommittedLink(folder);
    for (const name of readdirSync(folder)) {
      const [, scope, pid, startTime] = /^(\w{12})-(\d+)-(\w+)\.json/.exec(name) ?? [];
      if (!scope) continue;
      const isAbandoned =
        scope === pidScope()
          ? describeProcess(Number(pid))?.startTime !== startTime
          : Date.now() - statSync(join(folder, name)).mtimeMs > maxAgeMs;
      if (isAbandoned) rmSync(join(folder, name), { force: true });
    }
  } catch {
    // There is no folder, or another run is cleaning it. What remains matches no process.
  }
}
