/** The guide's steps for a new encryption key, with a real API server. */
import { test } from "vitest";
import { Lab, nodes, step } from "./lab.ts";
import { rotateEncryptionKey } from "./scenarios/rotation.ts";

test("Secrets stay readable when their encryption key is rotated", async () => {
  const lab = await Lab.start("encryption-key", {
    endpoint: "https://10.124.0.11:6443",
    nodes: nodes("key", "10.124.0", { controlPlane: 1, workers: 1 }),
    talosContract: "v1.14",
  });
  await step("brings up the cluster", () => lab.upWithoutCheck());
  await lab.writeCredentials();
  await rotateEncryptionKey(lab);
});
