/** Two operators run `phoebe reboot` at the same time. */
import { expect } from "vitest";
import { overlappingDowntimes } from "../assertions.ts";
import { type Lab, step } from "../lab.ts";
import { waitForOutput } from "../processes.ts";

/** Needs the nodes of the stack `homelab`, and the node `worker`. */
export async function rebootConcurrently(lab: Lab): Promise<void> {
  const metadata = { namespace: "default", name: "backup" };
  const object = { apiVersion: "v1", kind: "ConfigMap" };
  const setState = (state: string) => lab.apply({ ...object, metadata, data: { state } });
  const startedAt = Date.now();

  await step("a reboot waits for a health check, and a second one for the Lease", async () => {
    await setState("running");
    await lab.configure({
      healthChecks: [{ ...object, ...metadata, expr: "object.data.state == 'done'" }],
    });
    const first = lab.spawn("phoebe", ["reboot", "worker"]);
    await waitForOutput(first, /healthChecks\[0\] \(ConfigMap\): false for default\/backup/);
    const second = lab.spawn("phoebe", ["reboot", "intel"]);
    await waitForOutput(second, /waiting for the lease: it is held by .*, working on worker/);
    expect(Object.values(await lab.nodeStatuses())).toEqual(Array(4).fill("Ready"));

    await setState("done");
    for (const { exitCode, all } of await Promise.all([first, second]))
      expect(exitCode, all).toBe(0);
    await lab.configure({ healthChecks: [] });
  });

  await step("each of the two nodes was down once, and alone", async () => {
    const machines = (await lab.machines()).map((machine) => ({
      ...machine,
      outages: machine.outages.filter(({ since }) => Date.parse(since) > startedAt),
    }));
    const downtimes = machines.flatMap(({ name, outages }) => outages.map(() => name));
    expect(downtimes.sort()).toEqual(["intel", "worker"]);
    expect(overlappingDowntimes(machines)).toEqual([]);
    expect(Object.values(await lab.nodeStatuses())).toEqual(Array(4).fill("Ready"));
  });
}
