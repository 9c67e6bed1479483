/** A worker that breaks shortly after its upgrade stops the rollout. */

import { expect } from "vitest";
import { oneLine } from "../assertions.ts";
import { type Lab, type LabNode, step } from "../lab.ts";

/**
 * Needs two workers at the stack's Talos version. The first ends up with two more upgrades.
 *
 * @param nodes - The stack's `nodes`.
 * @param talosVersion - A newer patch version than they run.
 */
export async function haltAtDyingKubelet(
  lab: Lab,
  nodes: readonly LabNode[],
  talosVersion: string,
): Promise<void> {
  const [first = "", second = ""] = nodes
    .filter(({ role }) => role === "worker")
    .map(({ hostname }) => hostname);

  await step("a kubelet that dies after its upgrade halts the rollout", async () => {
    const { boots } = await lab.machine(second);
    const upgraded = nodes.map((node) =>
      [first, second].includes(node.hostname) ? { ...node, talosVersion } : node,
    );
    await lab.configure({ nodes: upgraded, minReadySeconds: 15 });
    await lab.fault(first, "kubelet-dies@10s");
    expect(oneLine(await lab.expectUpFails(20))).toMatch(
      new RegExp(`${first} .*kubelet.*: cgroup controller cpuset is missing`),
    );
    expect(await lab.machine(second), "the next worker is untouched").toMatchObject({ boots });
    expect(await lab.nodeStatuses()).toMatchObject({ [second]: "Ready" });
  });

  await step("reverting that upgrade repairs the worker", async () => {
    await lab.configure({ nodes, minReadySeconds: 1 });
    await lab.up({ PHOEBE_ALLOW: `downgrade/${talosVersion}` });
    expect(await lab.nodeStatuses()).toMatchObject({ [first]: "Ready", [second]: "Ready" });
  });
}
