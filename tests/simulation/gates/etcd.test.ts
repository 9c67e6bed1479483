/** Tests the `etcd` gate: which states of etcd forbid a reboot, an upgrade or a new member. */
import { describe, expect, onTestFinished, test, vi } from "vitest";
import { assertQuorumWithout } from "../../../lib/rollout/gates/etcd.ts";
import { orUnknown } from "../../../lib/rollout/model/wait.ts";
import { holdsEtcdData } from "../../../lib/rollout/observe/etcd.ts";
import type { Machine } from "../model/machine.ts";
import { noAnswer } from "../model/process.ts";
import { FakeTalos } from "../model/talos-api.ts";
import { Simulation } from "../simulation.ts";
import {
  answerOf,
  declaredNode,
  ignoreCalls,
  type Outcome,
  outcomeOf,
  setService,
} from "../support/decisions.ts";
import {
  converge,
  disruptionsOf,
  expectFailed,
  expectStopped,
  reportAsLearner,
  rewriteEtcdStatus,
  rewriteMachineStatus,
  rewriteTalos,
  smallCluster,
} from "../support/helpers.ts";

type Arrange = (sim: Simulation) => unknown;

const newCluster = (controlPlane = 3) => Simulation.running({ controlPlane, workers: 0 });

/** Asks the gate about a reboot of c1, or about a restart of its services. */
const ask = (sim: Simulation, disruption: "reboot" | "restart" = "reboot") =>
  outcomeOf(sim, (context) =>
    assertQuorumWithout(context, declaredNode(sim, "c1"), disruption === "reboot"),
  );

/** Until the test ends, a request to c2 gets no answer. */
const silenceC2 = (sim: Simulation, method: "etcdStatus" | "machineStatus") =>
  rewriteTalos<typeof method, never>(method, (answer, ...[address]) => {
    if (address === sim.machine("c2").address) throw noAnswer;
    return answer;
  });

const failsTalosCheck = { unmetConditions: [{ name: "services", reason: "etcd not healthy" }] };

// The other faults of a member are tested below, together with their messages.
// biome-ignore format: a table
test.each<[string, Outcome, Arrange]>([
  ["is healthy",                         "permits", () => {}],
  ["fails Talos's check",                "waits", (sim) => rewriteMachineStatus(sim.machine("c2"), failsTalosCheck)],
  ["does not answer",                    "waits", (sim) => silenceC2(sim, "etcdStatus")],
  ["is on a machine that gives no answer", "waits", (sim) => silenceC2(sim, "machineStatus")],
  ["cannot be listed",                   "waits", (sim) => ignoreCalls(sim, "etcdMembers")],
])("if another member %s, a reboot %s", async (_, expected, arrange) => {
  const sim = await newCluster();
  arrange(sim);
  expect(await ask(sim)).toBe(expected);
});

describe("while another member is down, a node is disrupted only if its own etcd is known to be down:", () => {
  const cannotStart = () =>
    rewriteTalos("componentFailures", () => [{ component: "etcd", error: "unknown flag" }]);
  const inState = (state: string) => (sim: Simulation) => setService(sim, "c1", "etcd", { state });

  // biome-ignore format: a table
  test.each<[string, Outcome, Arrange]>([
    ["it runs",                       "waits",   () => {}],
    ["it has failed",                 "permits", inState("Failed")],
    ["it keeps exiting",              "permits", (sim) => [inState("Waiting")(sim), cannotStart()]],
    ["it is starting",                "waits",   inState("Waiting")],
    ["Talos does not list it yet",    "waits",   (sim) => setService(sim, "c1", "etcd", "absent")],
    ["Talos does not answer",         "waits",   (sim) => ignoreCalls(sim, "services c1")],
    ["its log cannot be read",        "waits",   (sim) => [inState("Waiting")(sim), ignoreCalls(sim, "componentFailures")]],
  ])("%s: a reboot %s", async (_, expected, arrange) => {
    const sim = await newCluster(5);
    sim.inject("etcdDown", "c2");
    arrange(sim);
    expect(await ask(sim)).toBe(expected);
  });
});

test.each<[ownCheckFails: boolean | undefined, "reboot" | "restart", Outcome]>([
  [true, "restart", "permits"],
  [true, "reboot", "waits"],
  [false, "restart", "waits"],
  [undefined, "restart", "waits"],
])(
  "another member fails Talos's check, and this one too (%s): a %s %s",
  async (failing, disruption, expected) => {
    const sim = await newCluster();
    rewriteMachineStatus(sim.machine("c2"), failsTalosCheck);
    setService(sim, "c1", "etcd", { failing });
    expect(await ask(sim, disruption)).toBe(expected);
  },
);

test("members that fail Talos's check do not excuse a member that gives no answer", async () => {
  const sim = await newCluster();
  setService(sim, "c1", "etcd", { failing: true });
  silenceC2(sim, "etcdStatus");
  expect(await ask(sim, "restart")).toBe("waits");
});

test.each<[state: string, hasData: boolean | "no answer", expected: boolean | undefined]>([
  ["Preparing", true, true],
  ["Preparing", false, false],
  ["Preparing", "no answer", undefined],
  // In these states, an empty directory may be a disk that is not mounted yet.
  ["Waiting", false, undefined],
  ["Failed", false, undefined],
  ["absent", false, undefined],
  ["absent", true, true],
])(
  "etcd is %s, and its directory has files (%s): it has data (%s)",
  async (state, hasData, expected) => {
    const sim = await newCluster(1);
    setService(sim, "c1", "etcd", state === "absent" ? state : { state });
    rewriteTalos("hasEtcdData", () => {
      if (hasData === "no answer") throw noAnswer;
      return hasData;
    });
    const node = declaredNode(sim, "c1");
    expect(await answerOf(sim, (context) => orUnknown(holdsEtcdData(context, node)))).toBe(
      expected,
    );
  },
);

describe("etcd", () => {
  test("is checked before the drain", async () => {
    const sim = await Simulation.running();
    sim.stack.patch("needsReboot", "c1");
    sim.inject("etcdDown", "c2");
    expectStopped(await sim.up(), [
      "etcd-member-unhealthy",
      { waitedFor: "quorum without c1", fact: /^c2/m },
    ]);
  });

  test("is checked again right before the reboot", async () => {
    const sim = await Simulation.running();
    sim.stack.patch("needsReboot", "c1");
    sim.after("applyConfig c1 staged", () => sim.inject("etcdDown", "c2"));
    expect(disruptionsOf(await sim.up())).toEqual(["drain c1"]);
    expect(sim.isCordoned("c1")).toBe(false);
    expect(sim.machine("c1").persisted).toBe(sim.machine("c1").active);
  });

  test("lets a node reboot whose own member is down", async () => {
    const sim = await Simulation.running({ controlPlane: 5 });
    sim.inject("etcdDown", "c5");
    sim.injectUntil("reboot c1", "etcdDown", "c1");
    sim.stack.patch("needsReboot", "c1");
    await converge(sim);
  });

  test("loses the quorum of two members only with quorum/two-nodes", async () => {
    const sim = await Simulation.running({ controlPlane: 2 });
    sim.stack.patch("needsReboot", "c1");
    expectStopped(await sim.up(), ["preflight", { permanentOverride: "quorum/two-nodes" }]);
    sim.stack.allow = ["quorum/two-nodes"];
    await converge(sim);
  });
});

test("a node that fails during the wait for etcd prevents the reboot", async () => {
  const sim = await Simulation.running({ workers: 1 });
  sim.after("drained c1", () => {
    sim.machine("c2").etcdDownCause = "clock";
    sim.injectFor(60, "etcdDown", "c2");
    sim.later(30, () => sim.inject("powerOff", "w1"));
  });
  const run = await sim.reboot("c1");
  expectFailed(run, ["peer-down", /w1.* is unreachable/]);
  expect(disruptionsOf(run)).toEqual(["drain c1"]);
});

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
    expectStopped(await sim.reboot("c1"), ["etcd-member-unhealthy", `c2 (192.0.2.12) ${problem}`]);
  });

  test("has never started, and so has no name", async () => {
    const sim = await Simulation.running();
    const unnamed = { id: "ffff", hostname: "", address: "192.0.2.19", learner: true };
    rewriteTalos("etcdMembers", (members) => [...members, unnamed]);
    expectStopped(await sim.reboot("c1"), [
      "etcd-member-unhealthy",
      "an unnamed member (192.0.2.19)",
    ]);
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
  expectStopped(await sim.up(), [
    "etcd-member-unhealthy",
    { waitedFor: "etcd to be healthy", fact: "NOSPACE" },
  ]);
});

describe("one of two members", () => {
  test("is not upgraded without quorum/two-nodes", async () => {
    const sim = await Simulation.running({ controlPlane: 2 });
    sim.stack.talosVersion = "v1.14.2";
    expectStopped(await sim.up(), ["preflight", { permanentOverride: "quorum/two-nodes" }]);
  });

  test("is not rebooted on request without quorum/two-nodes", async () => {
    const sim = await Simulation.running({ controlPlane: 2 });
    expectStopped(await sim.reboot("c1"), [
      "two-members",
      { permanentOverride: "quorum/two-nodes" },
    ]);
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
  expectStopped(await sim.up(), [
    "etcd-member-unhealthy",
    { fact: /c3 .* Talos's health check/, advice: { action: "edit-on-node" } },
  ]);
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
  expectStopped(await sim.up(), [
    "etcd-member-unhealthy",
    { advice: { action: "remove-node", because: "waiting-to-join", hostnames: ["c3"] } },
  ]);
  expect((await sim.removeNode("c3", "lost")).error).toBe("");
  await converge(sim);
  sim.stack.nodes.push(c3);
  await converge(sim);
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
