/** The only control plane node loses its disk, and its owner restores the cluster from a snapshot. */
import { expect, test } from "vitest";
import { inLab, Lab, nodes, step } from "./lab.ts";

test("a lost cluster is restored from a snapshot", async () => {
  const [control, worker] = nodes("rest", "10.145.0", 1, 1);
  const lab = await Lab.start("restore", {
    endpoint: "https://10.145.0.11:6443",
    nodes: [control, worker],
  });
  await step("a control plane node and a worker", () => lab.up());
  await lab.writeCredentials();
  await lab.kubectl("create", "configmap", "kept");
  const snapshot = (await lab.run("phoebe", "backup")).trim();
  await lab.kubectl("create", "configmap", "later");

  const said = await step(
    "its data is gone: the run says what to do, and starts nothing",
    async () => {
      await lab.power("rest-c1", "wipe");
      await lab.declare({ nodes: [{ ...control, generation: 2 }, worker] });
      return lab.fails(30);
    },
  );
  const [, command = ""] = /talosctl (-n \S+ bootstrap --recover-from=[^\s,]+)/.exec(said) ?? [];
  expect(command, said).toBe(`-n ${inLab("10.145.0.11")} bootstrap --recover-from=${snapshot}`);

  await step("restored by that line, the next run finds the cluster as it was", async () => {
    await lab.run("talosctl", ...command.split(" "), "--endpoints", inLab("10.145.0.11"));
    await lab.talosctl("10.145.0.21", "reboot", "--wait=false");
    await lab.up();
    const names = await lab.kubectl("get", "configmaps", "--namespace=default", "--output=name");
    expect(names).toContain("kept");
    expect(names).not.toContain("later");
  });
});

test("a backup is had when it is needed most: with one of three nodes off", async () => {
  const lab = await Lab.start("backup", {
    endpoint: "https://10.146.0.11:6443",
    nodes: nodes("back", "10.146.0", 3),
    allowSchedulingOnControlPlanes: true,
  });
  await lab.up();
  await lab.power("back-c1", "off");
  expect(await lab.run("phoebe", "backup")).toMatch(/by-hand\.db/);
});
