import { expect, test } from "vitest";
import { planBootstrap, warnOfLostData } from "../../../../lib/rollout/plan/bootstrap.ts";

const [blank, silent, unsure] = ["maintenance", "unreachable", "configured"].map((state) => ({
  state,
}));
const joined = { state: "configured", details: { joined: true } };
const observe = (c1 = blank, w1 = blank, api = "down") => ({
  nodes: new Map(Object.entries({ c1, w1 })),
  api: { state: api },
});

function outcomeOf(sources: object, assumed: object) {
  const declared = { cluster: { controlPlane: [{ hostname: "c1" }] } };
  const all = { declared, snapshot: "none", confirmed: [], ...sources };
  if (planBootstrap(all as never)) return "bootstraps";
  const warnings = warnOfLostData({ ...all, observed: assumed } as never);
  return warnings.length > 0 ? "warns" : "does nothing";
}

test.each([
  ["blank machines", "bootstraps", observe(), {}],
  ["a node that cannot tell yet", "bootstraps", observe(unsure), {}],
  ["such a node and a ready API", "does nothing", observe(unsure, blank, "ready"), {}],
  ["a node with etcd's data", "does nothing", observe(joined), {}],
  ["a silent control plane", "does nothing", observe(silent), {}],
  ["a silent control plane and an empty state", "bootstraps", observe(silent), { record: [] }],
  ["a preview that showed no bootstrap", "does nothing", observe(), { confirmed: [{}] }],
  ["a worker that has joined", "warns", observe(blank, joined), {}],
  ["a snapshot", "warns", observe(), { snapshot: "old" }],
  ["a recorded bootstrap", "warns", observe(), { record: [{ input: { kind: "bootstrap" } }] }],
])("with %s, the plan %s", (_, outcome, observed, sources) => {
  expect(outcomeOf({ observed, ...sources }, observed)).toBe(outcome);
});

test("an empty state plans no bootstrap if only the Kubernetes API answers", () => {
  const observed = observe(silent, silent, "ready");
  expect(outcomeOf({ observed, record: [] }, observe())).toBe("does nothing");
});
