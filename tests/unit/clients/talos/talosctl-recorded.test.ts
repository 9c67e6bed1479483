/** Tests that the client sends the talosctl commands that real nodes have accepted. */

import { describe, expect, test, vi } from "vitest";
import { argv } from "../../../../lib/clients/arguments.ts";
import { plainSchematic } from "../../../../lib/clients/talos/api.ts";
import { c1, recorded, replay, talos, w1 } from "./replay.ts";

vi.mock("node:child_process");

describe("commands that real nodes accepted", () => {
  const image = `factory.talos.dev/metal-installer/${plainSchematic}:v1.14.8`;
  const snapshot = { path: "backups/home-20261226T083157Z-by-hand.db", hasChecksum: true };

  test.each([
    ["apply-config-try", () => talos.applyConfig(w1, "", { mode: "try", timeoutSeconds: 60 })],
    ["image-pull", () => talos.pullImage(w1, { reference: image, namespace: "system" })],
    ["upgrade", () => talos.upgrade(w1, image, { kexec: false, force: false })],
    ["bootstrap-recover", () => talos.bootstrap(c1, snapshot)],
    [
      "etcd-snapshot",
      () => talos.snapshotEtcd(c1, "backups/home-20261226T075908Z-by-hand.db.7192"),
    ],
  ])("%s is sent as recorded, and succeeds", async (name, send) => {
    replay(recorded(name));
    await expect(send()).resolves.toBeUndefined();
  });
});

test("talosctl's error about an unreachable node loses gRPC's layers", async () => {
  replay(recorded("unreachable"));
  await expect(talos.call("10.5.0.99", argv`version`)).rejects.toMatchObject({
    kind: "unavailable",
    message: "error getting version from node 10.5.0.99: no route to host",
  });
});
