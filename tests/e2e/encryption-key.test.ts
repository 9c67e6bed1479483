/** The guide's steps for a new encryption key, with a real API server. */
import { test } from "vitest";
import { Lab, nodes, step } from "./lab.ts";
import { rotateEncryptionKey } from "./scenarios/rotation.ts";

// With the older contract, the patch also moves the first key into a document, and back at the end.
test.each(["v1.13", "v1.14"])(
  "a key rotation keeps Secrets, with contract %s",
  async (contract) => {
    const lab = await Lab.start("encryption-key", {
      endpoint: "https://10.124.0.11:6443",
      nodes: nodes("key", "10.124.0", { controlPlane: 1, workers: 1 }),
      talosContract: contract,
    });
    await step("brings up the cluster", () => lab.upWithoutCheck());
    await lab.writeCredentials();
    await rotateEncryptionKey(lab);
  },
);
