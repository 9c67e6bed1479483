import { expect, test } from "vitest";
import { checkScenarios } from "./generated/property.ts";

// This test needs no timeout, because the simulation detects an endless run in virtual time.
test("generated scenarios keep the guarantees and converge", { timeout: 0 }, async () => {
  const counts = await checkScenarios();
  if (process.env.SIMULATION_COUNT) return;

  // Check that the scenarios exercised the important operations. Otherwise, a generator that
  // produces only trivial scenarios would pass.
  expect(counts["recovery: converged"]).toBeGreaterThan(900);
  expect(counts["protected drift: before round 2"]).toBeGreaterThan(0);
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
