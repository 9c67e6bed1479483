/** Rotating the CAs after a leak, as in docs/guides/rotate-credentials.md. */
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { Lab, nodes, step, toLoopback } from "./lab.ts";

test("the stack adopts CAs that talosctl has rotated", async () => {
  const [controlPlane, worker] = nodes("rotate", "10.159.0", { controlPlane: 1, workers: 1 });
  if (!controlPlane || !worker) throw new Error("unreachable");
  const lab = await Lab.start("rotate-ca", {
    endpoint: "https://10.159.0.11:6443",
    nodes: [controlPlane, worker],
  });
  await lab.up();
  await lab.writeCredentials();

  const talosconfig = join(lab.folder, "talosconfig.new");
  const [machineConfig, secrets] = [
    join(lab.folder, "controlplane.yaml"),
    join(lab.folder, "talsecret.lab.yaml"),
  ];
  await step("talosctl rotates the CAs", async () => {
    const members = [
      "--control-plane-nodes",
      toLoopback(controlPlane.address),
      "--worker-nodes",
      toLoopback(worker.address),
    ];
    await lab.talosctl(
      controlPlane.address,
      "rotate-ca",
      "--dry-run=false",
      ...members,
      "--output",
      talosconfig,
    );
  });

  await step("pulumi up accepts the new secrets without a reboot", async () => {
    const options = ["--talosconfig", talosconfig, "--output", "jsonpath={.spec}"];
    writeFileSync(
      machineConfig,
      await lab.talosctl(controlPlane.address, "get", "machineconfig", "v1alpha1", ...options),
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
