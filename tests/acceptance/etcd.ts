/** The acceptance test's edit of an etcd flag, and its restore of a snapshot. */
import { existsSync, mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { stringify } from "yaml";
import { minorOf } from "../../lib/util/versions.ts";
import { runTool } from "../support/programs.ts";
import type { Machine } from "./machines.ts";
import { kubectl, runLogged, talosctl } from "./programs.ts";

/** Twice etcd's default, which is harmless. */
const [flag, value] = ["max-txn-ops", "256"];

/** Whether a Talos restarts etcd when its config changes. An older one has to reboot. */
export const restartsEtcd = (talosVersion: string) => minorOf(talosVersion) >= minorOf("v1.15");

/** Sets the flag in the control plane's patches. From `talosContract` v1.15, etcd has a document. */
export function declareEtcdFlag(folder: string, talosContract: string): void {
  const extraArgs = { [flag]: value };
  const patch =
    minorOf(talosContract) < minorOf("v1.15")
      ? { cluster: { etcd: { extraArgs } } }
      : { apiVersion: "v1alpha1", kind: "EtcdMemberConfig", extraArgs };
  mkdirSync(`${folder}/patches/controller`, { recursive: true });
  writeFileSync(`${folder}/patches/controller/acceptance-etcd.yaml`, stringify(patch));
}

/** Checks that a node's etcd process has the flag. Talos's resources only say what it should have. */
export async function checkEtcdFlag({ hostname, address }: Machine): Promise<string[]> {
  const pids = await talosctl(address, "read", "/sys/fs/cgroup/podruntime/etcd/cgroup.procs");
  const [pid] = /^\d+/.exec(pids) ?? [];
  const args = pid ? (await talosctl(address, "read", `/proc/${pid}/cmdline`)).split("\0") : [];
  const expected = `--${flag}=${value}`;
  return args.includes(expected) ? [] : [`${hostname}: etcd does not run with ${expected}`];
}

/** A ConfigMap that is written after the snapshot, and that the restore therefore has to remove. */
const laterMarker = "acceptance-after-snapshot";

/** Takes a snapshot, changes the cluster, and restores the snapshot. */
export async function backUpAndRestore(folder: string, logFile: string): Promise<void> {
  // An interrupted restore may have left no etcd to take another snapshot from.
  const pathFile = `${folder}/snapshot-to-restore`;
  if (!existsSync(pathFile)) {
    await kubectl("delete", "configmap", laterMarker, "--ignore-not-found");
    const snapshot = await runTool(process.execPath, ["cli/main.ts", "backup"], { timeout: 1800 });
    await kubectl("create", "configmap", laterMarker);
    writeFileSync(pathFile, snapshot.trim());
  }
  const args = ["cli/main.ts", "restore", readFileSync(pathFile, "utf8"), "--replace", "--yes"];
  console.log(`  phoebe restore took ${await runLogged(logFile, process.execPath, args)}.`);
}

/** Checks that what was written after the snapshot is gone. */
export async function checkRestored(): Promise<string[]> {
  const found = await kubectl(
    "get",
    "configmap",
    laterMarker,
    "--ignore-not-found",
    "--output=name",
  );
  return found ? [`the ConfigMap ${laterMarker} has survived the restore`] : [];
}
