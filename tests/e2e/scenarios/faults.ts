/** A fault on one node stops the run, and the next run resumes. */
import { readdirSync, rmSync } from "node:fs";
import { join } from "node:path";
import { expect } from "vitest";
import { oneLine, overlappingDowntimes } from "../assertions.ts";
import { type Lab, type LabNode, step } from "../lab.ts";

/**
 * Needs three control plane nodes that have never rebooted.
 *
 * @param nodes - The stack's `nodes`.
 * @param talosVersion - A newer version than they run.
 */
export async function upgradeDespiteFaults(
  lab: Lab,
  nodes: readonly LabNode[],
  talosVersion: string,
): Promise<void> {
  const [first = "", second = "", third = ""] = nodes.map(({ hostname }) => hostname);

  await step("concurrent reboots are serialized by the cluster-wide Lease", async () => {
    const results = await Promise.all(
      [first, second].map((name) => lab.spawn("phoebe", ["reboot", name])),
    );
    const output = results.map(({ all }) => all).join("\n");
    expect(results, output).toMatchObject([{ exitCode: 0 }, { exitCode: 0 }]);
    expect(output).toMatch(
      new RegExp(`waiting for the lease: it is held by .*, working on (${first}|${second})`),
    );
    expect(overlappingDowntimes(await lab.machines())).toEqual([]);
  });

  await lab.configure({ talosVersion });

  const upgradeCounts = async () => (await lab.machines()).map(({ upgrades }) => upgrades);

  await step("a node that cannot pull the installer is not disrupted", async () => {
    await lab.fault(first, "refuse-pull");
    expect(oneLine(await lab.expectUpFails())).toMatch(new RegExp(`${first} .* cannot pull`));
    expect(await upgradeCounts()).toEqual([0, 0, 0]);
    await lab.fault(first, "clear");
  });

  await step("the next run takes a new snapshot, and stops at an empty disk", async () => {
    const backups = join(lab.folder, "backups");
    rmSync(backups, { recursive: true });
    await lab.fault(third, "wipe-on-boot");
    expect(oneLine(await lab.expectUpFails(60))).toMatch(
      new RegExp(`${third} .* came back in maintenance mode.*generation`),
    );
    expect(await upgradeCounts()).toEqual([1, 1, 1]);
    expect(readdirSync(backups).join()).toContain(`before-talos-${talosVersion}`);
    await lab.fault(third, "clear");
  });

  await step("raising the node's generation setting reinstalls it", async () => {
    await lab.configure({
      nodes: nodes.map((node) => (node.hostname === third ? { ...node, generation: 2 } : node)),
    });
    await lab.up();
    const machines = await lab.machines();
    expect(machines.map((machine) => machine.talosVersion)).toEqual(Array(3).fill(talosVersion));
    expect(Object.values(await lab.nodeStatuses())).toEqual(["Ready", "Ready", "Ready"]);
    expect(overlappingDowntimes(machines)).toEqual([]);
  });
}
