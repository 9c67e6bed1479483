import { expect, test } from "vitest";
import { checkScenarios } from "./generated/property.ts";

// No real time limit: a run that never ends is found in virtual time.
test("generated scenarios keep the guarantees and converge", { timeout: 0 }, async () => {
  const counts = await checkScenarios();
  if (process.env.SIMULATION_COUNT) return;

  // Scenarios in which nothing happens would pass, too.
  expect(counts["recovery: converged"]).toBeGreaterThan(900);
  for (const what of [
    "call: bootstrap",
    "call: reset",
    "call: upgradeKubernetes",
    "call: applyConfig try",
    "run: rolled back",
    "run: killed",
    "steering: canary upgraded",
    "steering: changes beside a paused node",
    "steering: phoebe reboot",
    "during a run: secondOperator",
  ]) {
    expect(counts[what], what).toBeGreaterThan(20);
  }
});
