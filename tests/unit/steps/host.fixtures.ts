/** Shared by the unit and integration tests of a step's process. */

import type { ClusterSettings } from "../../../lib/rollout/model/declared.ts";
import { loopbackAddresses } from "../../support/loopback.ts";

export const credentials = { ca: "", crt: "", key: "" };
export const cluster: ClusterSettings = {
  id: "0a1b2c3d",
  name: "home",
  controlPlane: [{ hostname: "c1", address: loopbackAddresses.unused, role: "controlplane" }],
  nodeTimeoutSeconds: 60,
  drainTimeoutSeconds: 60,
  storageTimeoutSeconds: 60,
  minReadySeconds: 30,
  allow: [],
  backupDir: "backups",
};
