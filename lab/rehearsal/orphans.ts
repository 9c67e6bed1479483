/** Finds the processes that outlived a killed rehearsal, by a variable that they inherited. */
import { readdirSync, readFileSync } from "node:fs";
import { setTimeout as delay } from "node:timers/promises";
import { UserError } from "../../lib/util/errors.ts";

const killTimeoutMs = 30_000;

/** Marks all processes that this one starts from now on, and their descendants. */
export function markDescendants(folder: string): void {
  process.env.LAB_REHEARSAL = folder;
}

/**
 * Kills the processes that were marked with this folder, and waits until they have exited.
 *
 * @throws {UserError} If one is still running after 30 seconds.
 */
export async function killOrphans(folder: string): Promise<void> {
  const deadline = Date.now() + killTimeoutMs;
  // Search again after each round, because a process may have started another one meanwhile.
  for (let pids = findMarked(folder); pids.length > 0; pids = findMarked(folder)) {
    if (Date.now() > deadline)
      throw new UserError(
        `Processes of an interrupted rehearsal are still running: ${pids.join(", ")}. ` +
          "Stop them, and run this again.",
      );
    for (const pid of pids) tryKill(pid);
    await delay(50);
  }
}

function findMarked(folder: string): number[] {
  return readdirSync("/proc")
    .map(Number)
    .filter((pid) => pid > 0 && readEnvironment(pid).includes(`LAB_REHEARSAL=${folder}`));
}

function readEnvironment(pid: number): string[] {
  try {
    return readFileSync(`/proc/${pid}/environ`, "utf8").split("\0");
  } catch {
    // It has exited, or belongs to another user.
    return [];
  }
}

function tryKill(pid: number): void {
  try {
    process.kill(pid, "SIGKILL");
  } catch {
    // It has exited. Otherwise the next search finds it again.
  }
}
