/** Takes a snapshot of etcd through any member that answers. It changes nothing on a node. */
import { chmodSync, renameSync, rmSync, statSync } from "node:fs";
import { join } from "node:path";
import { prepareBackupDir } from "../config/backup-dir.ts";
import { membersBy, newestSnapshot, strangersFailure, undeclaredMembers } from "./etcd.ts";
import { controlPlaneKnownTo } from "./kubernetes.ts";
import { run, type ScriptInput } from "./run.ts";
import type { NodeInput, Talos } from "./talos.ts";
import { Failure, say, waitFor } from "./wait.ts";

export interface BackupInput extends ScriptInput {
  readonly backupDir: string;
  /** The declared control plane nodes. Workers are not told: they can do nothing to etcd. */
  readonly controlPlane?: readonly NodeInput[];
}

export interface SnapshotInput extends BackupInput {
  /** Becomes a part of its name. */
  readonly label: string;
}

if (process.argv[1]?.endsWith("snapshot-etcd.ts"))
  run<SnapshotInput>(({ label, controlPlane = [], ...input }, talos) =>
    takeSnapshot(
      talos,
      input,
      controlPlane.map(({ address }) => address),
      label,
    ),
  );

/**
 * Comes right before a version changes. etcd may have no member that is not declared, and there has to be a snapshot of
 * this hour: one that an earlier node of the same rollout took will do.
 */
export async function backUp(
  talos: Talos,
  input: BackupInput,
  node: NodeInput,
  label: string,
): Promise<void> {
  await waitFor("a snapshot of etcd", async () => {
    const known = await controlPlaneKnownTo(talos, node);
    if (input.controlPlane) {
      const strangers = undeclaredMembers(await membersBy(talos, node.address), input.controlPlane);
      if (strangers.length > 0) throw strangersFailure(strangers);
    }
    const newest = newestSnapshot(input.backupDir, input.clusterName);
    if (newest?.includes("-before-") && Date.now() - statSync(newest).mtimeMs < 3_600_000) return;
    await takeSnapshot(talos, input, known, label);
  });
}

/** When a backup is needed most, a member may be off, or have an alarm: any other one will do. */
async function takeSnapshot(
  talos: Talos,
  input: BackupInput,
  addresses: readonly string[],
  label: string,
): Promise<string> {
  const problems: string[] = [];
  for (const address of addresses) {
    try {
      return await snapshotOf(talos, input, address, label);
    } catch (error) {
      problems.push(`${address}: ${(error as Error).message}`);
    }
  }
  throw new Failure(`No control plane node gives a snapshot of etcd:\n${problems.join("\n")}`);
}

/** A snapshot holds every Secret, so only its owner may read it. talosctl checks its integrity. */
async function snapshotOf(
  talos: Talos,
  { backupDir, clusterName }: BackupInput,
  address: string,
  label: string,
): Promise<string> {
  prepareBackupDir(backupDir);
  const time = new Date().toISOString().replace(/[-:]|\.\d+/g, "");
  const path = join(backupDir, `${clusterName}-${time}-${label}.db`);
  const unfinished = `${path}.${process.pid}`; // workers are upgraded side by side
  say(`taking a snapshot of etcd through ${address}`);
  try {
    await talos.call(address, ["etcd", "snapshot", unfinished], { timeout: 1800 });
    chmodSync(unfinished, 0o600);
    renameSync(unfinished, path);
  } finally {
    for (const left of [unfinished, `${unfinished}.part`]) rmSync(left, { force: true });
  }
  return path;
}
