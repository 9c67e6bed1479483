/** Nodes come and go. Nothing that Pulumi deletes or replaces touches one; only `phoebe remove-node` does. */
import { expect, test } from "vitest";
import { Lab, nodes, step, virtualIpPatch } from "./lab.ts";

const [c1, c2, c3, c4, w1, w2] = nodes("node", "10.110.0", 4, 2);
const ready = (...names: string[]) => Object.fromEntries(names.map((name) => [name, "Ready"]));
const removeNode = (lab: Lab, ...args: string[]) =>
  lab.spawn("phoebe", ["remove-node", "--yes", ...args]);

test("a cluster loses, gains and replaces nodes", async () => {
  const set = {
    endpoint: "https://10.110.0.8:6443",
    nodes: [c1, c2, c3, w1, w2],
    nodeTimeout: 100,
  };
  const lab = await Lab.start("nodes", set, { files: virtualIpPatch("10.110.0.8") });
  await step("three control plane nodes and two workers", () => lab.up());
  await lab.writeCredentials();

  await step("every resource that is tainted is made again, and no node notices", async () => {
    const before = await lab.machines();
    const urns = (await lab.run("pulumi", "stack", "--show-urns")).match(/urn:\S+/g) ?? [];
    expect(urns.length).toBeGreaterThan(20);
    await lab.run("pulumi", "state", "unprotect", "--all", "--yes");
    // Pulumi itself refuses to replace a release that runs.
    for (const urn of urns.filter(
      (each) => !/pulumi:pulumi:Stack|phoebe:index:\w+::|:Release::/.test(each),
    ))
      await lab.run("pulumi", "state", "taint", urn, "--yes");
    await lab.up();
    expect(await lab.machines()).toEqual(before);
    expect(Object.values(await lab.nodeStatuses())).toEqual([
      "Ready",
      "Ready",
      "Ready",
      "Ready",
      "Ready",
    ]);
  });

  await step("a line that is lost in the stack file leaves the node running", async () => {
    await lab.configure({ nodes: [c1, c2, c3, w1] });
    await lab.up();
    expect(await lab.nodeStatuses()).toMatchObject(ready("node-w2"));
    const status = await lab.spawn("phoebe", ["status"]);
    expect([status.exitCode, status.all]).toEqual([
      2,
      expect.stringContaining("node-w2 is in the cluster and not declared"),
    ]);
  });

  await step("remove-node wipes it, and refuses one that is declared", async () => {
    expect((await removeNode(lab, "node-w1", "--reset")).all).toContain("node-w1 is declared");
    const { exitCode, all } = await removeNode(lab, "node-w2", "--reset");
    expect(exitCode, all).toBe(0);
    expect(await lab.nodeStatuses()).toEqual(ready("node-c1", "node-c2", "node-c3", "node-w1"));
    expect(await lab.machine("node-w2")).toMatchObject({ stage: "maintenance" });
  });

  await step(
    "while a member of etcd is down no new one can join, and the run says so before it configures any",
    async () => {
      await lab.power("node-c3", "off");
      await lab.configure({ nodes: [c1, c2, c3, c4, w1] });
      expect(await lab.expectUpFails(10)).toMatch(/node-c3/);
      expect(await lab.machine("node-c4")).toMatchObject({ configured: false });
      await lab.configure({ nodes: [c1, c2, c4, w1] });
      expect(await lab.expectUpFails(10)).toMatch(
        /members that are not declared here: node-c3.*phoebe remove-node node-c3/s,
      );
      expect(await lab.machine("node-c4")).toMatchObject({ configured: false });
    },
  );

  await step(
    "a machine that is gone is cleaned up after, and never one that is alive",
    async () => {
      const { exitCode, all } = await removeNode(lab, "node-c3", "--lost");
      expect(exitCode, all).toBe(0);
      await lab.up();
      expect(await lab.nodeStatuses()).toEqual(ready("node-c1", "node-c2", "node-c4", "node-w1"));
      await lab.configure({ nodes: [c1, c2, c4], allowSchedulingOnControlPlanes: true });
      expect((await removeNode(lab, "node-w1", "--lost")).all).toContain(
        "node-w1 (127.110.0.21) is not lost",
      );
    },
  );

  await step(
    "a machine that was a node before, with an older Talos on its disk, is upgraded when it returns",
    async () => {
      await lab.configure({
        nodes: [c1, c2, c4, w1, w2],
        talosVersion: "v1.14.2",
        allowSchedulingOnControlPlanes: false,
      });
      await lab.up();
      expect(await lab.nodeStatuses()).toMatchObject(ready("node-w2"));
      expect(
        (await lab.machines())
          .filter(({ configured, stage }) => configured && stage !== "off")
          .map(({ talosVersion }) => talosVersion),
      ).toEqual(Array(5).fill("v1.14.2"));
      await lab.expectNoChanges();
    },
  );
});

test("a second stack with the same secrets is stopped when its node joins the first one's etcd", async () => {
  const [first, second] = [nodes("one", "10.111.0", 1), nodes("two", "10.112.0", 1)];
  const common = { allowSchedulingOnControlPlanes: true };
  const lab = await Lab.start("twins", {
    ...common,
    endpoint: "https://10.111.0.11:6443",
    nodes: first,
  });
  await lab.up();
  await lab.configure({ endpoint: "https://10.112.0.11:6443", nodes: [...first, ...second] });
  // The other stack: the same secrets, an empty state, and machines of its own that can reach the first one's.
  await lab.configure({ nodes: second });
  await lab.run("pulumi", "stack", "rm", "--yes", "--force", "--preserve-config");
  await lab.command("start");
  expect(await lab.expectUpFails()).toMatch(/etcd has members that are not declared here: one-c1/);
});
