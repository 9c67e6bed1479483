/** Edits of etcd's settings on Talos 1.15, which restarts etcd as soon as they arrive. */
import { expect, test } from "vitest";
import { type Setup, Simulation } from "../simulation.ts";
import { converge, expectFailed, expectStopped, previewText } from "../support/helpers.ts";

const newCluster = (setup?: Setup) =>
  Simulation.running({ ...setup, stack: { talosVersion: "v1.15.0", ...setup?.stack } });
const rebootsIn = (changes: readonly string[]) => changes.filter((each) => /^reboot/.test(each));
const etcdStartsOf = ({ cluster }: Simulation) => cluster.machines.map(({ starts }) => starts.etcd);

test("an edit restarts each member once, and reboots nothing", async () => {
  const sim = await newCluster();
  const before = etcdStartsOf(sim);
  sim.stack.patch("etcd");
  expect(await previewText(sim)).toContain("config: applied live, restarts etcd");
  expect(rebootsIn((await converge(sim)).changes)).toEqual([]);
  expect(etcdStartsOf(sim)).toEqual(before.map((count) => count + 1));
});

test("in a cluster with both versions, only the nodes with Talos 1.14 reboot", async () => {
  const sim = await Simulation.running();
  sim.stack.node("c2").talosVersion = "v1.15.0";
  await converge(sim);
  sim.stack.patch("etcd");
  expect(rebootsIn((await converge(sim)).changes).sort()).toEqual(["reboot c1", "reboot c3"]);
});

test("an edit that comes with the upgrade to 1.15 needs no second reboot", async () => {
  const sim = await Simulation.running();
  sim.stack.talosVersion = "v1.15.0";
  sim.stack.patch("etcd");
  expect(rebootsIn((await converge(sim)).changes)).toEqual([]);
});

test("an edit waits while another member is down", async () => {
  const sim = await newCluster();
  sim.stack.patch("etcd", "c1");
  sim.inject("etcdDown", "c2");
  sim.wait(60);
  const run = await sim.up();
  expect(run.outcome).toBe("failed");
  expect(run.changes).toEqual([]);
});

test("two members lose their quorum meanwhile, which needs consent", async () => {
  const sim = await newCluster({ controlPlane: 2 });
  sim.stack.patch("etcd");
  const preview = await previewText(sim);
  expect(preview).toContain("quorum/two-nodes");
  expect(preview).toContain("The Kubernetes API is interrupted.");
  expectStopped(await sim.up(), ["preflight", "loses its quorum"]);
  await converge(sim, { allow: ["quorum/two-nodes"] });
});

test.each([1, 3])(
  "a bad flag is rolled back on the first of %i members, without a reboot",
  async (controlPlane) => {
    const sim = await newCluster({ controlPlane });
    sim.stack.patch("crashEtcd");
    const run = await sim.up();
    expectFailed(run, ["rolled-back"]);
    expect(run.changes).toEqual([
      expect.stringMatching(/^applyConfig c\d no-reboot$/),
      run.changes[0],
    ]);
    sim.stack.revert("crashEtcd");
    await converge(sim);
  },
);

test("a rollback restarts no working etcd while another member is down", async () => {
  const sim = await newCluster();
  sim.stack.patch("etcd", "c1");
  sim.stack.patch("crashKubelet", "c1");
  sim.after("applyConfig c1", () => sim.later(8, () => sim.inject("etcdDown", "c2")));
  const run = await sim.up();
  expect(run.outcome).toBe("failed");
  expect(run.changes).toEqual(["applyConfig c1 no-reboot"]);
});

test.each(["network", "needsReboot"] as const)(
  "beside an edit that is tried and the patch %s, etcd's settings are not tried",
  async (other) => {
    const sim = await newCluster();
    const before = etcdStartsOf(sim);
    for (const patch of new Set(["etcd", "network", other] as const)) sim.stack.patch(patch);
    expect((await converge(sim)).changes).toContain("applyConfig c1 try");
    expect(etcdStartsOf(sim)).toEqual(before.map((count) => count + 1));
  },
);

test("a try that locks the operator out leaves etcd alone", async () => {
  const sim = await newCluster();
  const before = etcdStartsOf(sim);
  sim.stack.patch("etcd");
  sim.stack.patch("lockOut");
  expectFailed(await sim.up(), ["config-reverted"]);
  expect(etcdStartsOf(sim)).toEqual(before);
});

test("the repair of members that a manual edit has broken needs no quorum", async () => {
  const sim = await newCluster();
  for (const hostname of ["c1", "c2", "c3"]) sim.drift(hostname, "crashEtcd");
  sim.wait(120);
  const { changes } = await converge(sim);
  expect(changes).toEqual(["c1", "c2", "c3"].map((each) => `applyConfig ${each} no-reboot`));
});
