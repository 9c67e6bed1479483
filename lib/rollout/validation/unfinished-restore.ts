/** Says that a restore has left workers stale (observe/unfinished-restore.ts), and how to end it. */

import { commandLine, shellWord } from "../../util/command-line.ts";
import { abbreviate } from "../../util/strings.ts";
import { blockedStopOf, type Finding, refusal } from "../model/finding.ts";
import { runbook } from "../stop/catalog.ts";
import { command } from "../stop/remedy.ts";
import type { Stop } from "../stop/stop.ts";

/** @param hostnames - The stale workers. */
export function refuseUnfinishedRestore(hostnames: readonly string[]): Finding {
  const reboot = [commandLine("reboot"), ...hostnames.map(shellWord)].join(" ");
  return refusal(
    "unfinished-restore",
    `a restore is unfinished, and has not rebooted ${abbreviate(hostnames)}. A worker starts no ` +
      "new pod until it has been rebooted",
    command(`To finish the restore, run ${reboot}. See ${runbook.lostCluster}.`),
  );
}

/** The same as a stop, for a step or a command. */
export const unfinishedRestoreStop = (hostnames: readonly string[]): Stop =>
  blockedStopOf([refuseUnfinishedRestore(hostnames)]);
