/**
 * Runs 1000 random sequences of edits, faults and commands on simulated clusters. Each must keep
 * the safety guarantees in docs/architecture.md and, if it can recover, end up matching its stack.
 */
import { expect, test } from "vitest";
import { checkScenarios } from "./generated/property.ts";

// This test needs no timeout, because the simulation detects an endless run in virtual time.
test("generated scenarios keep the guarantees and converge", { timeout: 0 }, async () => {
  const counts = await checkScenarios();
  if (process.env.SIMULATION_COUNT) return;

  // Check that the scenarios exercised the important operations. Otherwise, a generator that
  // produces only trivial scenarios would pass.
  expect(counts["recovery: converged"]).toBeGreaterThan(720);
  expect(counts["protected drift: before round 2"]).toBeGreaterThan(0);
  for (const what of [
    "call: bootstrap",
    "call: reset",
    "call: upgradeKubernetes",
    "call: applyConfig try",
    "run: rolled back",
    "run: killed",
    "feature: canary upgraded",
    "feature: changes beside a paused node",
    "feature: downgrade",
    "feature: phoebe reboot",
    "during a run: concurrentUp",
    "rollout: harmless",
    "rollout: reverted",
  ]) {
    expect(counts[what], what).toBeGreaterThan(20);
  }
  expect(counts["wipe: reset"]).toBeGreaterThan(0);
  for (const command of ["remove", "restore", "reinstall"]) {
    expect(counts[`wipe: ${command}`], command).toBeGreaterThan(0);
    expect(counts[`wipe: ${command} stops for data`], command).toBeGreaterThan(0);
  }
});
