/**
 * A fast-check property test: runs random scenarios of edits, faults and commands on simulated
 * clusters. Long runs are faster outside vitest:
 *
 *     SIMULATION_SEED=7 SIMULATION_COUNT=100000 node tests/simulation/generated/property.ts
 */

import * as fc from "fast-check";
import { play } from "./play.ts";
import { playRollout, rollouts } from "./rollouts.ts";
import { scenarios } from "./scenario.ts";

/**
 * Returns how often each kind of call, incident and outcome occurred.
 *
 * @throws If a scenario fails. The error has the shrunk scenario and fast-check's seed and path,
 *   and its `cause` has the event log. To replay it, set SIMULATION_SEED, SIMULATION_PATH and
 *   SIMULATION_COUNT=1.
 */
export async function checkScenarios(): Promise<Record<string, number>> {
  const { SIMULATION_SEED = "1", SIMULATION_COUNT = "1000", SIMULATION_PATH } = process.env;
  const counts: Record<string, number> = {};
  const tally = (what: string) => {
    counts[what] = (counts[what] ?? 0) + 1;
  };

  // Every retry creates an error, and its stack trace costs more than the retry. Replays keep it.
  const { stackTraceLimit } = Error;
  if (!SIMULATION_PATH) Error.stackTraceLimit = 0;
  try {
    await fc.assert(
      fc.property(
        fc.oneof({ arbitrary: scenarios, weight: 5 }, { arbitrary: rollouts, weight: 1 }),
        (scenario) => ("rounds" in scenario ? play(scenario, tally) : playRollout(scenario, tally)),
      ),
      {
        seed: Number(SIMULATION_SEED),
        numRuns: Number(SIMULATION_COUNT),
        path: SIMULATION_PATH,
        plugins: [fc.unbiased()],
      },
    );
  } finally {
    Error.stackTraceLimit = stackTraceLimit;
  }
  return counts;
}

if (import.meta.main) {
  console.log(Object.fromEntries(Object.entries(await checkScenarios()).sort()));
}
