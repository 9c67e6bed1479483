/** Tests when etcd is bootstrapped: only if nothing says, or may say, that the cluster exists. */
import { describe, expect, test } from "vitest";
import { Simulation } from "../simulation.ts";
import { ignoreCalls, setService } from "../support/decisions.ts";
import { expectFailed, expectStopped, rewriteService, rewriteTalos } from "../support/helpers.ts";

type Arrange = (sim: Simulation) => unknown;

const discovers = (hostname: string) => () =>
  rewriteTalos("discoveredControlPlane", () => [{ hostname, addresses: ["192.0.2.99"] }]);
const hasData: Arrange = (sim) =>
  rewriteTalos("hasEtcdData", (has, address) => has || address === sim.machine("c3").address);

// biome-ignore format: a table
test.each<[string, boolean, Arrange]>([
  ["no node has etcd's data",                  true,  () => {}],
  ["a node has etcd's data",                   false, hasData],
  ["a node's directory cannot be read",        false, (sim) => ignoreCalls(sim, "hasEtcdData c3")],
  ["a node's services cannot be read",         false, (sim) => ignoreCalls(sim, "services c3")],
  ["a node does not list etcd yet",            false, (sim) => setService(sim, "c3", "etcd", "absent")],
  ["a node does not answer",                   false, (sim) => sim.inject("unreachable", "c3")],
  ["a node is back in maintenance mode",       false, (sim) => sim.wipe("c3")],
  ["discovery lists a declared node",          true,  discovers("c2")],
  ["discovery lists an undeclared node",       false, discovers("c9")],
  ["discovery cannot be read",                 false, (sim) => ignoreCalls(sim, "discoveredControlPlane c3")],
])("if %s, a new cluster is bootstrapped: %s", async (_, expected, arrange) => {
  const sim = new Simulation({ controlPlane: 3, workers: 0 });
  // The plan and the installations see an ordinary new cluster.
  let installations = 0;
  sim.after((call, mutates) => mutates && call.startsWith("applyConfig") && ++installations === 3, () => arrange(sim));
  expect((await sim.up()).changes.includes("bootstrap c1")).toBe(expected);
});

test("pausing a node whose etcd is starting bootstraps no other node", async () => {
  const sim = new Simulation();
  sim.before("bootstrap c1", () => sim.kill());
  await sim.up();
  sim.machine("c1").isBootstrapping = true;
  sim.stack.node("c1").paused = true;
  expectStopped(await sim.up(), ["paused", "bootstrapped"]);
});

describe("etcd is not bootstrapped", () => {
  test.each(["c1", "c2"])("while the data directory of %s may not be mounted", async (hostname) => {
    const sim = new Simulation({ controlPlane: 2 });
    rewriteService(sim.machine(hostname), "etcd", { state: "Waiting" });
    const run = await sim.up();
    expectFailed(run, ["etcd-data-unknown", "its etcd is not ready and has no data"]);
    expect(run.changes).not.toContain("bootstrap c1");
  });
});
