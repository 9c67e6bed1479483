/**
 * A cluster on loopback addresses is a lab, and may be a copy of a real cluster. It must never
 * contact the real addresses that remain in its configs or etcd snapshot.
 */
import { expect, test, vi } from "vitest";
import { canConnect } from "../../../clients/network.ts";
import { connect } from "../../../rollout/connect.ts";
import { assertNoUndeclaredMembers } from "../../../rollout/recovery/control-plane.ts";

vi.mock("../../../clients/network.ts");

function connectTo(address: string) {
  const cluster = {
    name: "home",
    controlPlane: [{ hostname: "c1", address, role: "controlplane" as const }],
    nodeTimeoutSeconds: 60,
    drainTimeoutSeconds: 60,
    allowQuorumLoss: false,
    backupDir: "backups",
  };
  const talos = { ca: "", crt: "", key: "" };
  return connect(cluster, { talos });
}

/** Probes a host at which nothing listens, for a cluster with a node at `address`. */
function probe(address: string, host: string): Promise<boolean> {
  vi.mocked(canConnect).mockReset().mockResolvedValue(false);
  return connectTo(address).canConnect(`https://${host}:6443`);
}

test.each(["192.0.2.8", "[2001:db8::8]", "api.example", "127.example"])(
  "a cluster on loopback accepts the endpoint %s without contacting it",
  async (host) => {
    expect(await probe("127.0.2.11", host)).toBe(true);
    expect(canConnect).not.toHaveBeenCalled();
  },
);

test.each([
  ["127.0.2.11", "127.0.2.8"],
  ["192.0.2.11", "192.0.2.8"],
])("a cluster at %s probes the endpoint %s", async (address, host) => {
  expect(await probe(address, host)).toBe(false);
});

test("a restore on loopback does not contact the real members in a snapshot", async () => {
  const context = connectTo("127.0.2.11");
  const probeTalos = vi.spyOn(context.talos, "probe").mockResolvedValue("trusted");
  await assertNoUndeclaredMembers(context, [], [{ hostname: "c2", address: "192.0.2.12" }]);
  expect(probeTalos).not.toHaveBeenCalled();
});
