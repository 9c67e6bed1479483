import { closeSync, constants, openSync } from "node:fs";
import { createServer } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { setTimeout as delay } from "node:timers/promises";
import { sha256 } from "../lib/util/strings.ts";
import { log } from "./log.ts";

/**
 * Tries to take a named lock that all processes on this computer share. The lock is a Linux
 * abstract socket, so the kernel releases it even if this process is killed.
 *
 * @returns A function that releases the lock, or undefined if it is already held.
 */
async function tryLock(name: string): Promise<(() => void) | undefined> {
  const id = `lab-${sha256(name).slice(0, 40)}`;
  if (process.platform === "darwin") return tryFileLock(join(tmpdir(), id));
  const server = createServer().unref();
  return new Promise((resolve, reject) => {
    server.once("error", (error: NodeJS.ErrnoException) =>
      error.code === "EADDRINUSE" ? resolve(undefined) : reject(error),
    );
    server.listen(`\0${id}`, () => resolve(() => server.close()));
  });
}

/** macOS has no abstract sockets, but locks a file that is opened with this flag. See open(2). */
const exclusiveLockFlag = 0x20;

function tryFileLock(path: string): (() => void) | undefined {
  try {
    const descriptor = openSync(path, constants.O_CREAT | constants.O_NONBLOCK | exclusiveLockFlag);
    return () => closeSync(descriptor);
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === "EAGAIN") return undefined;
    throw error;
  }
}

/**
 * Waits for exclusive use of a folder.
 *
 * @param folder - An absolute path.
 * @param waitingMessage - Printed if the lock is still taken after a second.
 * @returns A function that releases the lock.
 */
export async function lock(folder: string, waitingMessage: string): Promise<() => void> {
  for (let attempt = 0; ; attempt++) {
    const release = await tryLock(folder);
    if (release) return release;
    if (attempt === 5) log(waitingMessage);
    await delay(200);
  }
}
