/** Creates and deletes a rehearsal's files, which hold real cluster data. */
import { spawn } from "node:child_process";
import { cpSync, existsSync, globSync, rmSync } from "node:fs";
import { dirname, join } from "node:path";
import { UserError } from "../../lib/util/errors.ts";
import { ensurePrivateFolder } from "../../lib/util/files.ts";
import { assertNoCommittedLinkIn, removeWorktree } from "../../lib/util/git.ts";
import { packageScript, projectRoot } from "../../lib/util/paths.ts";
import { lock, tryLock } from "../lock.ts";
import { stopMachines } from "../start.ts";
import { killOrphans, markDescendants } from "./orphans.ts";

/** The folder of the rehearsal's lab. */
export const rehearsalFolder = join(projectRoot, ".lab/rehearsal");
/** The git worktree of the commit that the cluster runs now. */
export const checkoutFolder = join(projectRoot, ".lab/rehearsal-from");
const logFolder = join(projectRoot, ".lab/rehearsal-logs");
const lockName = `rehearsal in ${projectRoot}`;

/**
 * Runs an action with an empty rehearsal folder, then stops its lab and deletes its files.
 *
 * @throws {UserError} If another rehearsal is running in this project.
 */
export async function withWorkspace<T>(action: () => Promise<T>): Promise<T> {
  if (process.platform !== "linux")
    throw new UserError("A rehearsal needs Linux. Run it in a container or virtual machine.");
  assertNoCommittedLinkIn(dirname(rehearsalFolder));
  const unlock = await tryLock(lockName);
  if (!unlock) throw new UserError("Another rehearsal is running in this project.");
  try {
    await removeLeftovers();
    ensurePrivateFolder(dirname(rehearsalFolder));
    startCleanUp();
    // Tag child processes, so that the clean-up can find and kill any that outlive this one.
    markDescendants(rehearsalFolder);
    rmSync(logFolder, { recursive: true, force: true });
    ensurePrivateFolder(rehearsalFolder);
    return await action();
  } finally {
    await removeWorkspace().finally(unlock);
  }
}

/** Starts `clean-up.ts`, which outlives this process and gets no signal from its terminal. */
function startCleanUp(): void {
  spawn(process.execPath, [packageScript("lab/rehearsal/clean-up.ts")], {
    cwd: projectRoot,
    detached: true,
    stdio: ["pipe", "ignore", "ignore"],
  }).unref();
}

/** Deletes what a killed rehearsal has left behind. A running rehearsal is awaited. */
export async function removeAbandonedRehearsal(): Promise<void> {
  if (!hasFiles()) return;
  const unlock = await lock(lockName, "Waiting for another rehearsal");
  await removeLeftovers().finally(unlock);
}

const hasFiles = () => [rehearsalFolder, checkoutFolder].some(existsSync);

async function removeLeftovers(): Promise<void> {
  // A surviving Pulumi or etcd process would create its files again after they were deleted.
  if (hasFiles()) await killOrphans(rehearsalFolder);
  await removeWorkspace();
}

async function removeWorkspace(): Promise<void> {
  if (existsSync(join(rehearsalFolder, "control.sock"))) await stopMachines(rehearsalFolder);
  for (const folder of [rehearsalFolder, checkoutFolder])
    rmSync(folder, { recursive: true, force: true, maxRetries: 5 });
  removeWorktree(projectRoot, checkoutFolder);
}

/** Copies the logs to where they stay until the next rehearsal. Returns that folder, if any. */
export function keepLogs(): string | undefined {
  const logs = globSync(["logs/*.log", "machines/*/run/log/*.log"], { cwd: rehearsalFolder });
  if (logs.length === 0) return undefined;
  ensurePrivateFolder(logFolder);
  for (const log of logs) {
    const name = log.replace(/^(logs|machines)\//, "").replace("/run/log/", "/");
    try {
      cpSync(join(rehearsalFolder, log), join(logFolder, name));
    } catch (error) {
      // A machine deletes its logs when it reboots.
      if ((error as NodeJS.ErrnoException).code !== "ENOENT") throw error;
    }
  }
  return logFolder;
}
