/** Tests the decisions that rest on etcd's state: the `etcd` gate, and whether a node has its data. */
import { describe, expect, test } from "vitest";
import { assertQuorumWithout } from "../../lib/rollout/gates/etcd.ts";
import { orUnknown } from "../../lib/rollout/model/wait.ts";
import { holdsEtcdData } from "../../lib/rollout/observe/etcd.ts";
import {
  answerOf,
  declaredNode,
  ignoreCalls,
  type Outcome,
  outcomeOf,
  setService,
} from "./decisions.ts";
import {
  reportAsLearner,
  rewriteEtcdStatus,
  rewriteMachineStatus,
  rewriteTalos,
} from "./helpers.ts";
import { noAnswer } from "./model/process.ts";
import { Simulation } from "./simulation.ts";

type Arrange = (sim: Simulation) => unknown;

const newCluster = (controlPlane = 3) => Simulation.running({ controlPlane, workers: 0 });

/** Asks the gate about a reboot of c1, or about a restart of its services. */
const ask = (sim: Simulation, disruption: "reboot" | "restart" = "reboot") =>
  outcomeOf(sim, (context) =>
    assertQuorumWithout(context, declaredNode(sim, "c1"), disruption === "reboot"),
  );

/** Until the test ends, a request that includes c2 gets no answer. */
const silenceC2 = (sim: Simulation, method: "etcdStatuses" | "machineStatuses") =>
  rewriteTalos<typeof method, never>(method, (answer, ...[addresses]) => {
    if (addresses.includes(sim.machine("c2").address)) throw noAnswer;
    return answer;
  });

const failsTalosCheck = { unmetConditions: [{ name: "services", reason: "etcd not healthy" }] };

// biome-ignore format: a table
test.each<[string, Outcome, Arrange]>([
  ["is healthy",                         "permits", () => {}],
  ["has an alarm",                       "waits", (sim) => rewriteEtcdStatus(sim.machine("c2"), { errors: "NOSPACE" })],
  ["has no leader",                      "waits", (sim) => rewriteEtcdStatus(sim.machine("c2"), { leaderId: undefined })],
  ["has another leader",                 "waits", (sim) => rewriteEtcdStatus(sim.machine("c2"), { leaderId: "other" })],
  ["has another ID",                     "waits", (sim) => rewriteEtcdStatus(sim.machine("c2"), { memberId: "other" })],
  ["is a learner",                       "waits", (sim) => reportAsLearner(sim.machine("c2"))],
  ["is about to reboot",                 "waits", (sim) => rewriteMachineStatus(sim.machine("c2"), { stage: "rebooting" })],
  ["fails Talos's check",                "waits", (sim) => rewriteMachineStatus(sim.machine("c2"), failsTalosCheck)],
  ["does not answer",                    "waits", (sim) => silenceC2(sim, "etcdStatuses")],
  ["is on a machine that gives no answer", "waits", (sim) => silenceC2(sim, "machineStatuses")],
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
  silenceC2(sim, "etcdStatuses");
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
