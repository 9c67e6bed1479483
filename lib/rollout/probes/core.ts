/** Reduces the results of the core probes to what they prove (halt/evidence.ts). */

import { coreProbes } from "../halt/evidence.ts";
import type { TestResult } from "../halt/untested.ts";
import { quoteFault } from "../health/facts.ts";
import type { ConditionType } from "../model/conditions.ts";
import type { ProbedNode } from "./probes.ts";
import { obstacleOf, type ProbeResult, showsFailure, toCondition } from "./result.ts";

/**
 * Returns a result for each core probe among `due`. A probe that does not apply, as in a cluster
 * without a CNI, has nothing to prove. If no pod starts, that is why the other probes fail too.
 */
export function toTestResults(
  { node: { hostname }, config }: Pick<ProbedNode, "node" | "config">,
  due: readonly ConditionType[],
  results: readonly ProbeResult[],
): TestResult[] {
  const noStart = results.find((each) => each.type === "PodStarts" && showsFailure(each));
  return coreProbes
    .filter((type) => due.includes(type))
    .map((type) => {
      const own = results.findLast((each) => each.type === type);
      if (!own || own.kind === "passed") return { hostname, type, state: "passed" };
      const problem = toCondition(noStart ?? own);
      const fault = { ...problem, message: quoteFault(problem, [config]), error: undefined };
      const obstacle = noStart ? undefined : obstacleOf(own);
      return obstacle
        ? { hostname, type, state: "blocked", obstacle, fault }
        : { hostname, type, state: "failed", fault };
    });
}

/** Lists the probes that have passed in these results. */
export const passedIn = (results: readonly TestResult[]) =>
  results.flatMap(({ state, type }) => (state === "passed" ? type : []));
