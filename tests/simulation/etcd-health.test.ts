/** Which states of etcd forbid a reboot, an upgrade, a new member or a bootstrap. */
import { describe, expect, onTestFinished, test, vi } from "vitest";
import {
  converge,
  disruptionsOf,
  expectStopped,
  reportAsLearner,
  rewriteEtcdStatus,
  rewriteMachineStatus,
  rewriteService,
  rewriteTalos,
  smallCluster,
} from "./helpers.ts";
import type { Machine } from "./model/machine.ts";
import { noAnswer } from "./model/process.ts";
import { FakeTalos } from "./model/talos-api.ts";
import { Simulation } from "./simulation.ts";

describe("a control plane node is not rebooted while another member", () => {
  test.each<[string, (machine: Machine) => void]>([
    ["is still a learner", reportAsLearner],
    ["is not the member", (machine) => rewriteEtcdStatus(machine, { memberId: "ffff" })],
    ["reports: NOSPACE", (machine) => rewriteEtcdStatus(machine, { errors: "NOSPACE" })],
    ["has no leader", (machine) => rewriteEtcdStatus(machine, { leaderId: undefined })],
    ["disagrees with others", (machine) => rewriteEtcdStatus(machine, { leaderId: "ffff" })],
    [
      "fails Talos's health check",
      (machine) =>
        rewriteMachineStatus(machine, {
          unmetConditions: [{ name: "services", reason: "cri not healthy, etcd not healthy" }],
        }),
    ],
    ["is rebooting", (machine) => rewriteMachineStatus(machine, { stage: "rebooting" })],
  ])("%s", async (problem, arrange) => {
    const sim = await Simulation.running();
    arrange(sim.machine("c2"));
    expectStopped(await sim.reboot("c1"), `c2 (192.0.2.12) ${problem}`);
  });

  test("has never started, and so has no name", async () => {
    const sim = await Simulation.running();
    const unnamed = { id: "ffff", hostname: "", address: "192.0.2.19", learner: true };
    rewriteTalos("etcdMembers", (members) => [...members, unnamed]);
    expectStopped(await sim.reboot("c1"), "an unnamed member (192.0.2.19)");
  });

  test("is on a machine whose stage is unknown", async () => {
    const sim = await Simulation.running();
    rewriteTalos("machineStatuses", (statuses, addresses) => {
      if (addresses.includes(sim.machine("c2").address)) throw noAnswer;
      return statuses;
    });
    expectStopped(await sim.reboot("c1"), "c2 (192.0.2.12) is unreachable");
  });

  test("is unhealthy, although its own member is only starting", async () => {
    const sim = await Simulation.running();
    rewriteService(sim.machine("c1"), "etcd", { state: "Preparing" });
    rewriteEtcdStatus(sim.machine("c2"), { errors: "NOSPACE" });
    expectStopped(await sim.reboot("c1"), "NOSPACE");
  });
});

test("a member that fails during the drain prevents a Talos upgrade", async () => {
  const sim = await Simulation.running();
  sim.stack.talosVersion = "v1.14.2";
  sim.after("drained c1", () => sim.inject("etcdDown", "c2"));
  expect(disruptionsOf(await sim.up())).toEqual(["drain c1"]);
});

test("Kubernetes is not upgraded while a member is unhealthy", async () => {
  const sim = await Simulation.running();
  sim.stack.kubernetesVersion = "v1.35.2";
  rewriteEtcdStatus(sim.machine("c2"), { errors: "NOSPACE" });
  expectStopped(await sim.up(), /etcd to be healthy.*NOSPACE/s);
});

describe("one of two members", () => {
  test("is not upgraded without quorum/two-nodes", async () => {
    const sim = await Simulation.running({ controlPlane: 2 });
    sim.stack.talosVersion = "v1.14.2";
    expectStopped(await sim.up(), "quorum/two-nodes");
  });

  test("is not rebooted on request without quorum/two-nodes", async () => {
    const sim = await Simulation.running({ controlPlane: 2 });
    expectStopped(await sim.reboot("c1"), "quorum/two-nodes");
  });

  test("may restart its API server, which leaves etcd running", async () => {
    const sim = await Simulation.running({ controlPlane: 2 });
    sim.stack.patch("apiServer");
    await converge(sim);
  });
});

describe("Talos's own quorum check before an upgrade", () => {
  async function forceFlagsOf(sim: Simulation): Promise<boolean[]> {
    // Only the combined request has the flag. It is sent if talosctl cannot install separately.
    const install = vi.spyOn(FakeTalos.prototype, "install").mockResolvedValue(false);
    onTestFinished(() => install.mockRestore());
    const flags: boolean[] = [];
    rewriteTalos("upgrade", (_answer, _address, _image, { force }) => void flags.push(force));
    await converge(sim);
    return flags;
  }

  test.each([false, true])("is skipped only with quorum/two-nodes (%s)", async (isAllowed) => {
    const allow = isAllowed ? ["quorum/two-nodes"] : [];
    const sim = await smallCluster({ workers: 0, stack: { allow } });
    sim.stack.talosVersion = "v1.14.2";
    expect(await forceFlagsOf(sim)).toEqual([isAllowed]);
  });

  test("is skipped on a machine that has no etcd yet", async () => {
    const sim = new Simulation({ controlPlane: 1 });
    sim.preinstallTalos("c1");
    expect(await forceFlagsOf(sim)).toEqual([true]);
  });
});

describe("a member that the stack does not declare", () => {
  test.each<[string, (sim: Simulation) => unknown]>([
    ["a Talos upgrade", ({ stack }) => Object.assign(stack, { talosVersion: "v1.14.2" })],
    ["a Kubernetes upgrade", ({ stack }) => Object.assign(stack, { kubernetesVersion: "v1.35.2" })],
    ["a new member", (sim) => sim.addNode("c4")],
    ["adoption", (sim) => sim.losePulumiState()],
  ])("prevents %s", async (_, arrange) => {
    const sim = await Simulation.running();
    const stranger = { id: "ffff", hostname: "c9", address: "192.0.2.19", learner: false };
    rewriteTalos("etcdMembers", (members) => [...members, stranger]);
    arrange(sim);
    expectStopped(await sim.up(), ["undeclared-members", "c9"]);
  });
});

test("no member is added while another is unhealthy", async () => {
  const sim = await Simulation.running();
  sim.inject("etcdDown", "c2");
  sim.addNode("c4");
  expectStopped(await sim.up(), ["etcd-member-unhealthy", "c2"]);
});

test("a reinstall that waits for a firewalled member says how to repair that one", async () => {
  const sim = await Simulation.running();
  for (const hostname of ["c2", "c3"]) sim.drift(hostname, "etcdFirewall");
  sim.wipe("c1");
  sim.stack.node("c1").generation++;
  sim.wait(120);
  expectStopped(await sim.up(), /c3 .* fails Talos's health check.*edit machineconfig/s);
  sim.drift("c3", "correctEtcdFirewall");
  sim.wait(60);
  await converge(sim);
});

test("two members that wait for each other to join again are told a way out", async () => {
  const sim = await Simulation.running({ controlPlane: 5 });
  sim.wipe("c1");
  sim.wait(60);
  sim.stack.node("c1").generation++;
  sim.after("applyConfig c1 maintenance", () => sim.wipe("c3"));
  await sim.up();
  const c3 = sim.stack.node("c3");
  c3.generation++;
  expectStopped(await sim.up(), "waiting to join too, remove the entry of c3");
  expect((await sim.removeNode("c3", "lost")).error).toBe("");
  await converge(sim);
  sim.stack.nodes.push(c3);
  await converge(sim);
});

describe("etcd is not bootstrapped", () => {
  test.each(["c1", "c2"])("while the data directory of %s may not be mounted", async (hostname) => {
    const sim = new Simulation({ controlPlane: 2 });
    rewriteService(sim.machine(hostname), "etcd", { state: "Waiting" });
    const { error, changes } = await sim.up();
    expect(error).toContain("its etcd is Waiting and has no data");
    expect(changes).not.toContain("bootstrap c1");
  });
});

test.each([
  [600, 1],
  [3300, 2],
])("two upgrades that are %i s apart take %i snapshots", async (seconds, count) => {
  const sim = await smallCluster({ workers: 0 });
  for (const talosVersion of ["v1.14.2", "v1.14.3"]) {
    sim.stack.talosVersion = talosVersion;
    await converge(sim);
    sim.wait(seconds);
  }
  expect(sim.cluster.snapshots.filter(({ label }) => label !== "first")).toHaveLength(count);
});

describe("a member whose name is in upper case", () => {
  async function withUpperCaseNames() {
    const sim = await Simulation.running();
    rewriteTalos("etcdMembers", (members) =>
      members.map((member) => ({ ...member, hostname: member.hostname.toUpperCase() })),
    );
    return sim;
  }

  test("counts as declared", async () => {
    const sim = await withUpperCaseNames();
    sim.stack.node("c1").talosVersion = "v1.14.2";
    await converge(sim);
  });

  test("is removed with its lost node", async () => {
    const sim = await withUpperCaseNames();
    sim.inject("powerOff", "c3");
    sim.wait(120);
    await sim.removeNode("c3", "lost");
    expect(sim.cluster.members).toHaveLength(2);
  });
});
