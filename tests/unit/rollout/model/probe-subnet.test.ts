import { expect, test, vi } from "vitest";
import { labVariables } from "../../../../lab/pulumi.ts";
import { assertNoUndeclaredMembers } from "../../../../lib/operations/restore/lost-quorum.ts";
import { connect, readOverrides } from "../../../../lib/rollout/connect.ts";
import { mayProbe } from "../../../../lib/rollout/model/probe-subnet.ts";

const labEnvironment = labVariables("/lab", "home");

test.each([
  ["127.0.2.8", true],
  ["192.0.2.8", false],
  ["2001:db8::8", false],
  ["127.example", false],
])("a lab may probe %s: %s", (host, isAllowed) => {
  const report = vi.fn();
  expect(mayProbe({ overrides: readOverrides(labEnvironment), report }, host)).toBe(isAllowed);
  expect(report).toHaveBeenCalledTimes(isAllowed ? 0 : 1);
});

test.each(["lan", "127.0.0.0/99"])("refuses PHOEBE_PROBE_SUBNET=%s", (value) => {
  expect(() => readOverrides({ PHOEBE_PROBE_SUBNET: value })).toThrow("must be a subnet");
});

test.each([
  ["in a lab does not probe", labEnvironment, 0],
  ["through a tunnel on loopback probes", {}, 1],
])("a restore %s the snapshot's undeclared etcd members", async (_, env, probeCount) => {
  const cluster = {
    name: "home",
    controlPlane: [{ hostname: "c1", address: "127.0.2.11", role: "controlplane" as const }],
    nodeTimeoutSeconds: 60,
    drainTimeoutSeconds: 60,
    storageTimeoutSeconds: 60,
    minReadySeconds: 30,
    allow: [],
    id: "0a1b2c3d",
    backupDir: "backups",
  };
  const context = connect(cluster, { talos: { ca: "", crt: "", key: "" }, env });
  const probe = vi.spyOn(context.talos, "probe").mockResolvedValue("unreachable");
  await assertNoUndeclaredMembers(context, [], [{ hostname: "c2", address: "192.0.2.12" }]);
  expect(probe).toHaveBeenCalledTimes(probeCount);
});
