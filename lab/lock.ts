import { createHash } from "node:crypto";
import { createServer } from "node:net";
import { setTimeout as delay } from "node:timers/promises";
import { log } from "./log.ts";

/**
 * Waits for exclusive use of a folder. The lock is an abstract socket, which the kernel releases
 * however this process ends.
 *
 * @param folder - An absolute path.
 * @param waitingMessage - Printed if the lock is still taken after a second.
 * @returns A function that releases the lock.
 */
export async function lock(folder: string, waitingMessage: string): Promise<() => void> {
  const address = `\0lab-${createHash("sha256").update(folder).digest("hex").slice(0, 40)}`;
  for (let attempt = 0; ; attempt++) {
    const server = createServer().unref();
    const isAcquired = await new Promise<boolean>((resolve, reject) => {
      server.once("error", (error: NodeJS.ErrnoException) =>
        error.code === "EADDRINUSE" ? resolve(false) : reject(error),
      );
      server.listen(address, () => resolve(true));
    });
    if (isAcquired) return () => server.close();
    if (attempt === 5) log(waitingMessage);
    await delay(200);
  }
}
