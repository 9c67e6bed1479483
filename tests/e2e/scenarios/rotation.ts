/** Rotating keys after a leak, as in docs/guides/rotate-credentials.md. */

import { randomBytes } from "node:crypto";
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect } from "vitest";
import { stringify } from "yaml";
import { type Lab, step } from "../lab.ts";

/** Needs the nodes edit-c1 and edit-w1. */
export async function rotateCas(lab: Lab): Promise<void> {
  const [controlPlane, worker] = [await lab.machine("edit-c1"), await lab.machine("edit-w1")];
  const talosconfig = join(lab.folder, "talosconfig.new");
  const [machineConfig, secrets] = [
    join(lab.folder, "controlplane.yaml"),
    join(lab.folder, "talsecret.lab.yaml"),
  ];
  await step("talosctl rotates the CAs", async () => {
    const members = [
      "--control-plane-nodes",
      controlPlane.address,
      "--worker-nodes",
      worker.address,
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

  await step("with the old secrets, a run is refused", async () => {
    const { exitCode, all } = await lab.spawn("pulumi", ["up", "--yes", "--non-interactive"]);
    expect([exitCode === 0, all]).toEqual([false, expect.stringMatching(/CA\s+was\s+rotated/)]);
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
    expect(await lab.nodeStatuses()).toEqual({ "edit-c1": "Ready", "edit-w1": "Ready" });
  });
}

/** Rotates the key that encrypts Secrets in etcd. Needs Talos 1.14. */
export async function rotateEncryptionKey(lab: Lab): Promise<void> {
  await lab.kubectl(
    "create",
    "secret",
    "generic",
    "old",
    "--namespace=default",
    "--from-literal=a=b",
  );
  const secretsFile = join(lab.folder, "talsecret.lab.yaml");
  const [, oldKey = ""] =
    /secretboxencryptionsecret: (\S+)/.exec(readFileSync(secretsFile, "utf8")) ?? [];
  const newKey = randomBytes(32).toString("base64");
  const setSecondKey = (secret: string) => {
    const providers = [{ secretbox: { keys: [{ name: "key2", secret }] } }];
    const config = { resources: [{ resources: ["secrets"], providers }] };
    lab.write(
      "patches/controller/encryption.yaml",
      stringify({ apiVersion: "v1alpha1", kind: "KubeEtcdEncryptionConfig", config }),
    );
  };
  const putNewKeyInSecretsFile = () =>
    writeFileSync(secretsFile, readFileSync(secretsFile, "utf8").replace(oldKey, newKey));

  // Add the new key, swap the keys, and remove the old key, for which phoebe rewrites the Secrets.
  await step("the encryption key can be rotated in stages", async () => {
    setSecondKey(newKey);
    await lab.upWithoutCheck();
    putNewKeyInSecretsFile();
    setSecondKey(oldKey);
    await lab.upWithoutCheck();
    lab.remove("patches/controller/encryption.yaml");
    await lab.up();
    expect(
      await lab.kubectl(
        "get",
        "secret",
        "old",
        "--namespace=default",
        "--output=jsonpath={.data.a}",
      ),
    ).toBe(btoa("b"));
  });
}
