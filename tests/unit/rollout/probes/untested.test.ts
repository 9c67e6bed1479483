/** What each result of a core probe means for a change. */

import { expect, test } from "vitest";
import { type Baseline, emptyBaseline } from "../../../../lib/rollout/model/baseline.ts";
import { failed, type ProbeResult, passed } from "../../../../lib/rollout/probes/result.ts";
import { findObjections, findObstacles } from "../../../../lib/rollout/probes/untested.ts";

type Input = "passed" | "failed" | "full" | "absent";
const type = "NamesResolve";

function resultsOf(hostname: string, input: Input): ProbeResult[] {
  const full = { kind: "no-room", resource: "pods", message: "" } as const;
  const outcomes = { passed, failed: failed("Failed", ""), full };
  return input === "absent" ? [] : [{ ...outcomes[input], hostname, type }];
}

const overridesOf = (objections: readonly { override: string }[]) =>
  [...new Set(objections.map(({ override }) => override))].join();

// biome-ignore format: a table
test.each<[Input, Input, string]>([
  ["passed", "full",   ""],
  ["full",   "passed", ""],
  ["failed", "full",   ""],
  ["full",   "full",   "untested/no-room"],
  ["full",   "absent", "untested/no-room"],
  ["full",   "failed", "untested/cluster-dns"],
])("before the first change, its node is %s and another %s: needs '%s'", (own, other, expected) => {
  const results = [...resultsOf("w1", own), ...resultsOf("w2", other)];
  expect(overridesOf(findObstacles({ results, allow: [] }, { hostnames: ["w1"] }))).toBe(expected);
});

// biome-ignore format: a table
test.each<[Input, Input, string[], string]>([
  // changed  next      worked before  override
  ["full",   "passed", ["w1", "w2"], ""],
  ["full",   "full",   ["w1", "w2"], "untested/no-room"],
  ["full",   "failed", ["w1", "w2"], "untested/no-room"],
  ["full",   "absent", ["w1", "w2"], "untested/no-room"],
  ["failed", "passed", ["w2"],       ""],
  ["failed", "passed", ["w1", "w2"], "node/w1/cluster-dns"],
  ["failed", "passed", [],           "node/w1/cluster-dns"],
  ["failed", "failed", [],           "untested/cluster-dns"],
  ["failed", "full",   [],           "untested/cluster-dns"],
  ["failed", "absent", ["w2"],       "node/w1/cluster-dns"],
])("the changed node is %s, the next %s, and %j worked: needs '%s'", (own, next, worked, expected) => {
  const probes: Baseline["probes"] = Object.fromEntries(worked.map((name) => [name, [type]]));
  const objections = findObjections({
    baseline: { ...emptyBaseline(0), probes },
    missing: [{ type, hostname: "w1" }],
    results: [...resultsOf("w1", own), ...resultsOf("w2", next)],
    allow: [],
    next: { hostnames: ["w2"] },
  });
  expect(overridesOf(objections)).toBe(expected);
});
