/** Watches and kills the processes of a test. */
import { readdirSync, readFileSync } from "node:fs";
import { expect } from "vitest";
import type { Lab, Subprocess } from "./lab.ts";

/** Waits for output that matches a pattern. Rejects if the process exits without printing it. */
export async function waitForOutput(subprocess: Subprocess, pattern: RegExp): Promise<void> {
  let output = "";
  const matched = new Promise<void>((resolve) => {
    subprocess.all.on("data", (chunk: Buffer) => {
      output += String(chunk);
      if (pattern.test(output)) resolve();
    });
  });
  const exited = subprocess.then(({ all }) => {
    if (!pattern.test(all)) throw new Error(`Exited without printing ${pattern}:\n${all}`);
  });
  await Promise.race([matched, exited]);
}

/**
 * Runs `pulumi up` until its output matches, then kills only the Pulumi engine, as a crash would.
 * Checks that the rollout's child processes exit by themselves, and unlocks the stack.
 */
export async function killUpAt(lab: Lab, pattern: RegExp): Promise<void> {
  const run = lab.spawnUp();
  await waitForOutput(run, pattern);
  run.kill("SIGKILL");
  await run;
  await expect
    .poll(() => findLabProcesses(lab, "lib/steps/"), {
      timeout: 10_000,
      message: "orphaned processes",
    })
    .toEqual([]);
  // Pulumi's plugins outlive their engine, and the command plugin does so for ever. Some may have
  // just exited, so `kill` may fail.
  const plugins = findLabProcesses(lab, "/pulumi-resource-").map(({ pid }) => String(pid));
  if (plugins.length > 0) await lab.spawn("sh", ["-c", `kill ${plugins.join(" ")}`]);
  await lab.run("pulumi", "cancel", "--yes");
}

/** Lists the other processes on this computer. */
export function listProcesses(): { pid: number; command: string }[] {
  return readdirSync("/proc")
    .map(Number)
    .filter((pid) => Number.isInteger(pid) && pid !== process.pid)
    .map((pid) => ({ pid, command: readProcFile(pid, "cmdline") }))
    .filter(({ command }) => command !== "");
}

/**
 * Lists the processes whose arguments or environment mention a lab's folder.
 *
 * @param substring - What their command line must contain.
 */
export function findLabProcesses(lab: Lab, substring = "") {
  // One lab's name may be the beginning of another's.
  const mentionsFolder = (text: string) =>
    text.includes(`${lab.folder}/`) || text.includes(`${lab.folder} `);
  return listProcesses()
    .filter(({ command }) => command.includes(substring))
    .filter(({ pid, command }) => mentionsFolder(`${command} ${readProcFile(pid, "environ")}`));
}

function readProcFile(pid: number, file: string): string {
  try {
    return readFileSync(`/proc/${pid}/${file}`, "utf8").replaceAll("\0", " ");
  } catch {
    return ""; // The process has exited, or belongs to another user.
  }
}
