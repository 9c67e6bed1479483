/** Workers that run, while the operator's computer cannot connect to their Talos API. */

import { expect, test } from "vitest";
import { runbook } from "../../../lib/rollout/stop/catalog.ts";
import { patches } from "../model/machine-config.ts";
import { declareUpgrade, ordinaryCluster } from "../support/everyday.ts";
import {
  expectFailed,
  expectStopped,
  previewText,
  rewriteTalos,
  statusText,
} from "../support/helpers.ts";
import { actionsOf } from "../support/stops.ts";

async function withBlockedWorker() {
  const { sim } = await ordinaryCluster({ workers: 2 });
  const { address } = sim.machine("w1");
  rewriteTalos("probe", (answer, asked) => (asked === address ? "unreachable" : answer));
  sim.wait(7200);
  return sim;
}

test("the plan and the status of a Ready worker link to the jump host", async () => {
  const sim = await withBlockedWorker();
  for (const text of [await previewText(sim), await statusText(sim)]) {
    expect(text).toContain(runbook.proxy);
    expect(text).not.toMatch(/power|lost/);
  }
});

test("an upgrade stops at a Ready worker without treating it as off or lost", async () => {
  const sim = await withBlockedWorker();
  declareUpgrade(sim);
  const run = await sim.up();
  expectStopped(run, ["preflight", "although its Node is Ready"]);
  expect(actionsOf(run)).toEqual(["open-port", "pause"]);
});

test("the step of a Ready worker gives the same advice", async () => {
  const sim = await withBlockedWorker();
  sim.stack.patch("label");
  expect(actionsOf(await sim.up())).toEqual(["open-port", "pause"]);
});

test("a worker that is off beside it keeps its own advice", async () => {
  const sim = await withBlockedWorker();
  sim.inject("powerOff", "w2");
  sim.wait(900);
  declareUpgrade(sim);
  const { remedies } = await sim.up();
  expect(remedies.slice(0, 2)).toEqual([
    { action: "open-port" },
    { action: "bring-back", hostnames: ["w2"] },
  ]);
});

test("a firewall rule that locks phoebe out is named after the revert", async () => {
  const { sim } = await ordinaryCluster({ workers: 1 });
  sim.stack.patch("lockOut", "w1");
  const fact = "only 192.0.2.0/24 to port 50000 (NetworkRuleConfig apid)";
  expectFailed(await sim.up(), ["config-reverted", { fact, advice: { action: "open-port" } }]);
});

test("a rule that admits everyone is not blamed for a revert", async () => {
  const { sim } = await ordinaryCluster({ workers: 1 });
  sim.stack.patch({ ...patches.lockOut, ingress: [{ subnet: "0.0.0.0/0" }] }, "w1");
  const run = await sim.up();
  expectFailed(run, ["config-reverted"]);
  expect(actionsOf(run)).not.toContain("open-port");
});
