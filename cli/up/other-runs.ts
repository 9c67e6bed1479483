/** What another run, active or killed, has left in Pulumi's backend. A preview omits it. */
import { globSync } from "node:fs";
import { userInfo } from "node:os";
import { basename, join, resolve } from "node:path";
import { argv } from "../../lib/clients/arguments.ts";
import { runPulumi } from "../../lib/config/resolve-settings.ts";
import { readProjectName } from "../../lib/config/settings.ts";
import { commandLine } from "../../lib/util/command-line.ts";
import { UserError } from "../../lib/util/errors.ts";
import { projectRoot } from "../../lib/util/paths.ts";
import { readExternalFile } from "../../lib/util/reader.ts";
import { abbreviate } from "../../lib/util/strings.ts";
import { screenStyle as style } from "../../lib/util/style.ts";
import { resourceNameOf } from "./changes.ts";

/**
 * Spares the user a plan and a question that would only lead to Pulumi's error about its lock.
 *
 * @throws {UserError} If the state is in a local folder, and the stack is locked.
 */
export async function assertUnlocked(stack: string): Promise<void> {
  // A lock that cannot be read here still stops the update, because Pulumi checks it too.
  const lock = await readLocalLock(stack).catch(() => undefined);
  if (!lock) return;
  const { username, hostname, pid } = lock;
  throw new UserError(
    `The stack ${stack} is locked by a run of ${username}@${hostname} (process ${pid}).\n` +
      `Wait for that run. If it was killed, run: ${commandLine("cancel")}`,
  );
}

/**
 * Reads a stack's lock from a `file://` backend. Pulumi has no command that only shows a lock.
 *
 * @see https://github.com/pulumi/pulumi/blob/v3.279.0/pkg/backend/diy/lock.go
 */
async function readLocalLock(
  stack: string,
): Promise<{ username: string; hostname: string; pid: number } | undefined> {
  const { url } = JSON.parse(await runPulumi(projectRoot, argv`whoami --json`));
  const path = /^file:\/\/([^?]*)/.exec(url)?.[1]?.replace(/^~/, () => userInfo().homedir);
  if (path === undefined) return undefined;
  const locks = resolve(projectRoot, path, ".pulumi/locks/organization");
  const folder = join(locks, readProjectName(projectRoot), basename(stack));
  const [file] = globSync("*.json", { cwd: folder });
  return file ? JSON.parse(readExternalFile(join(folder, file)).toString()) : undefined;
}

/**
 * Returns a warning if operations have begun and not ended. It replaces Pulumi's much longer one.
 *
 * @param state - The output of `pulumi stack export`.
 */
export function describePendingOperations(state: string): string[] {
  const pending: { type: string; resource: { urn: string } }[] =
    JSON.parse(state).deployment?.pending_operations ?? [];
  if (pending.length === 0) return [];
  const names = abbreviate(pending.map(({ resource }) => resourceNameOf(resource.urn)));
  const clear = `${commandLine("refresh")} --clear-pending-creates`;
  // An update clears all pending operations except those that create a resource.
  const advice = pending.some(({ type }) => type === "creating")
    ? "If that includes a resource of your own, check that it will not be created twice. " +
      `To end this warning, run ${style.command(clear)}, and choose "clear".`
    : "If it was killed, the next update continues that work.";
  return [
    `${style.warning("Warning:")} Another run has not finished its work on ${names}. ${advice}`,
  ];
}
