/** Which answers let w1 pass its verification. */
import { describe, expect, test } from "vitest";
import {
  untilTimeout,
  VerificationError,
  type VerificationTiming,
  verifyNode,
} from "../../../../lib/rollout/actions/verify.ts";
import type { ConditionType } from "../../../../lib/rollout/model/conditions.ts";
import type { Simulation } from "../../../simulation/simulation.ts";
import {
  answerOf,
  declaredNode,
  ignoreCalls,
  rowsOf,
  setNodeReady,
  setServiceHealth,
} from "../../../simulation/support/decisions.ts";
import { rewriteTalos, smallCluster } from "../../../simulation/support/helpers.ts";

/** Verifies w1, which was healthy and passed these probes before its change. */
function verify(
  sim: Simulation,
  probes: ConditionType[] = [],
  timing: Partial<VerificationTiming> = {},
) {
  const node = declaredNode(sim, "w1");
  const before = { bootId: sim.machine("w1").bootId, configId: "", faults: [], probes };
  const expected = { config: node.machineConfig, before, usesRecordedHealth: false };
  return answerOf(sim, (context) =>
    verifyNode(context, node, expected, { ...untilTimeout, ...timing }).then(
      () => "passes",
      (error) => {
        if (!(error instanceof VerificationError)) throw error;
        const isProven = error.faults.some(({ status }) => status === "False");
        return isProven ? "fails" : "fails without evidence";
      },
    ),
  );
}

test.each(rowsOf("passes", "fails", "fails without evidence", "fails"))(
  "with its kubelet %s, a node %s",
  async (input, expected) => {
    const sim = await smallCluster();
    setServiceHealth(sim, "w1", "kubelet", input);
    expect(await verify(sim)).toBe(expected);
  },
);

// Kubernetes sets Ready to Unknown if the kubelet is silent, which is an answer.
test.each(rowsOf("passes", "fails", "fails", "fails"))(
  "with Ready %s, a node %s",
  async (input, expected) => {
    const sim = await smallCluster();
    setNodeReady("w1", input);
    expect(await verify(sim)).toBe(expected);
  },
);

test.each(["machineStatus w1", "controllerFailures w1", "GET /api/v1/nodes"])(
  "a node does not pass while %s gets no answer",
  async (call) => {
    const sim = await smallCluster();
    ignoreCalls(sim, call);
    expect(await verify(sim)).toBe("fails without evidence");
  },
);

test("a node whose config cannot be read does not pass, even if that is allowed", async () => {
  const sim = await smallCluster();
  sim.stack.allow = ["node/w1/Reachable"];
  ignoreCalls(sim, "configs w1");
  expect(await verify(sim)).toBe("fails without evidence");
});

test("a node does not pass if its second check gets no answer", async () => {
  const sim = await smallCluster();
  sim.later(sim.stack.minReadySeconds / 2, () => sim.inject("unreachable", "w1"));
  expect(await verify(sim)).toBe("fails without evidence");
});

describe("a probe that passed before the change", () => {
  test.each([
    ["True", "passes", true],
    ["False", "fails", true],
    ["Unknown", "fails without evidence", false],
    ["absent", "passes", true],
  ])("and is %s: the node %s, before the timeout: %s", async (input, expected, isEarly) => {
    const sim = await smallCluster();
    if (input === "False") rewriteTalos("timeServerError", () => "no route");
    if (input === "Unknown") ignoreCalls(sim, "timeServerError");
    // A worker has no endpoint to probe.
    const probe = input === "absent" ? "EndpointAnswers" : "TimeServerAnswers";
    const { scheduler } = sim.cluster;
    const timeoutAt = scheduler.now + sim.stack.nodeTimeoutSeconds;
    const outcome = await verify(sim, [probe], { failingSeconds: 5, checksTwice: false });
    expect([outcome, scheduler.now < timeoutAt]).toEqual([expected, isEarly]);
  });
});
