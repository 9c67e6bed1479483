/** Adding and removing nodes. Only `phoebe remove-node` wipes one, never a Pulumi deletion. */
import { expect, test } from "vitest";
import { exitCodes } from "../../cli/exit-codes.ts";
import { Lab, nodes, step, virtualIpPatch } from "./lab.ts";

const [c1, c2, c3, c4, w1] = nodes("node", "10.110.0", { controlPlane: 4, workers: 1 });
const ready = (...names: string[]) => Object.fromEntries(names.map((name) => [name, "Ready"]));
const removeNode = (lab: Lab, ...args: string[]) =>
  lab.spawn("phoebe", ["remove-node", "--yes", ...args]);

test("nodes are removed and replaced", async () => {
  const settings = {
    endpoint: "https://10.110.0.8:6443",
    nodes: [c1, c2, c3, w1],
    // The default would change when the only worker is removed.
    allowSchedulingOnControlPlanes: true,
    nodeTimeout: 100,
  };
  const lab = await Lab.start("nodes", settings, { files: virtualIpPatch("10.110.0.8") });
  await step("brings up the cluster", () => lab.up());
  await lab.writeCredentials();

  await step("replacing every Pulumi resource changes no node", async () => {
    const before = await lab.machines();
    const urns = (await lab.run("pulumi", "stack", "--show-urns")).match(/urn:\S+/g) ?? [];
    expect(urns.length).toBeGreaterThan(15);
    await lab.run("pulumi", "state", "unprotect", "--all", "--yes");
    // Components cannot be replaced, and Pulumi refuses to replace a deployed release.
    const skipped = /pulumi:pulumi:Stack|phoebe:index:\w+::|:Release::/;
    const replaceable = urns.filter((urn) => !skipped.test(urn));
    await lab.run("pulumi", "state", "taint", ...replaceable, "--yes");
    expect((await lab.up()).changes.replaced).toBe(replaceable.length);
    expect(await lab.machines()).toEqual(before);
    expect(Object.values(await lab.nodeStatuses())).toEqual(Array(4).fill("Ready"));
  });

  await step("a node that is no longer declared keeps running", async () => {
    await lab.configure({ nodes: [c1, c2, c3] });
    await lab.up();
    expect(await lab.nodeStatuses()).toMatchObject(ready("node-w1"));
    const status = await lab.spawn("phoebe", ["status"]);
    expect([status.exitCode, status.all]).toEqual([
      exitCodes.different,
      expect.stringContaining("node-w1 is in the cluster and not declared"),
    ]);
  });

  await step("remove-node --reset wipes it, but not a declared node", async () => {
    expect((await removeNode(lab, "node-c2", "--reset")).all).toContain("node-c2 is declared");
    expect((await removeNode(lab, "node-w1", "--lost")).all).toContain("is not lost");
    const { exitCode, all } = await removeNode(lab, "node-w1", "--reset");
    expect(exitCode, all).toBe(0);
    expect(await lab.nodeStatuses()).toEqual(ready("node-c1", "node-c2", "node-c3"));
    expect(await lab.machine("node-w1")).toMatchObject({ stage: "maintenance" });
  });

  await step("no control plane node is installed while an etcd member is down", async () => {
    await lab.power("node-c3", "off");
    await lab.configure({ nodes: [c1, c2, c3, c4] });
    expect(await lab.expectUpFails(10)).toMatch(/node-c3/);
    expect(await lab.machine("node-c4")).toMatchObject({ configured: false });
    await lab.configure({ nodes: [c1, c2, c4] });
    expect(await lab.expectUpFails(10)).toMatch(
      /members that are not declared here: node-c3.*phoebe remove-node node-c3/s,
    );
    expect(await lab.machine("node-c4")).toMatchObject({ configured: false });
  });

  await step("remove-node --lost lets the replacement join", async () => {
    const { exitCode, all } = await removeNode(lab, "node-c3", "--lost");
    expect(exitCode, all).toBe(0);
    await lab.up();
    expect(await lab.nodeStatuses()).toEqual(ready("node-c1", "node-c2", "node-c4"));
  });
});

test("a second stack with the same secrets stops when it finds the first one's etcd", async () => {
  const [first, second] = [
    nodes("one", "10.111.0", { controlPlane: 1 }),
    nodes("two", "10.112.0", { controlPlane: 1 }),
  ];

  const lab = await Lab.start("twins", {
    endpoint: "https://10.111.0.11:6443",
    nodes: first,
  });
  await lab.up();
  await lab.configure({ endpoint: "https://10.112.0.11:6443", nodes: [...first, ...second] });
  // The second stack has the same secrets, an empty state and a machine on the same network.
  await lab.configure({ nodes: second });
  await lab.run("pulumi", "stack", "rm", "--yes", "--force", "--preserve-config");
  await lab.command("start");
  expect(await lab.expectUpFails()).toMatch(/etcd has members that are not declared here: one-c1/);
});
