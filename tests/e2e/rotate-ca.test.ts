/** A leaked credential: docs/guides/rotate-credentials.md. */
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { Lab, nodes, step, toLoopback } from "./lab.ts";

test("new certificate authorities get from the cluster into the stack", async () => {
  const [first, second] = nodes("rotate", "10.159.0", 1, 1);
  if (!first || !second) throw new Error("unreachable");
  const lab = await Lab.start("rotate-ca", {
    endpoint: "https://10.159.0.11:6443",
    nodes: [first, second],
  });
  await lab.up();
  await lab.writeCredentials();

  const talosconfig = join(lab.folder, "talosconfig.new");
  const [machineConfig, secrets] = [
    join(lab.folder, "controlplane.yaml"),
    join(lab.folder, "talsecret.lab.yaml"),
  ];
  await step("talosctl exchanges them", async () => {
    const members = [
      "--control-plane-nodes",
      toLoopback(first.address),
      "--worker-nodes",
      toLoopback(second.address),
    ];
    await lab.talosctl(
      first.address,
      "rotate-ca",
      "--dry-run=false",
      ...members,
      "--output",
      talosconfig,
    );
  });

  await step("the stack gets the new secrets", async () => {
    const options = ["--talosconfig", talosconfig, "--output", "jsonpath={.spec}"];
    writeFileSync(
      machineConfig,
      await lab.talosctl(first.address, "get", "machineconfig", "v1alpha1", ...options),
      { mode: 0o600 },
    );
    await lab.run(
      "talosctl",
      "gen",
      "secrets",
      "--from-controlplane-config",
      machineConfig,
      "--output-file",
      secrets,
      "--force",
    );
    const boots = (await lab.machines()).map(({ bootID }) => bootID);
    await lab.up();
    expect((await lab.machines()).map(({ bootID }) => bootID)).toEqual(boots);
    await lab.writeCredentials();
    expect(await lab.nodeStatuses()).toEqual({ "rotate-c1": "Ready", "rotate-w1": "Ready" });
    await lab.expectNoChanges();
  });
});
