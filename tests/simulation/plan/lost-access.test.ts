/** Handing the address of the endpoint's virtual IP to a Service. */

import { expect, test } from "vitest";
import { virtualIp } from "../model/machine-config.ts";
import { converge, expectFailed, expectRefused, smallCluster } from "../support/helpers.ts";

const allow = ["check/virtual-ip-removal"];

test("with its override, the virtual IP gives way to a Service, also for the workers", async () => {
  const sim = await smallCluster({ controlPlane: 3, workers: 1 });
  const service = { name: "api", ip: virtualIp, answers: () => true, hasReadyPod: () => true };
  sim.cluster.loadBalancers.push(service);
  sim.stack.patch("removeVirtualIp");
  expectRefused(await sim.up(), "virtual-ip-removal", "check/virtual-ip-removal");
  await converge(sim, { allow });
  expect(sim.cluster.virtualIpHolder).toBeUndefined();
});

test("if nothing takes the address over, the last node gets the virtual IP back", async () => {
  const sim = await smallCluster({ controlPlane: 3, workers: 1 });
  sim.stack.patch("removeVirtualIp");
  expectFailed(await sim.up({ allow }), ["rolled-back", "endpoint"]);
  expect(sim.cluster.virtualIpHolder).toBeDefined();

  sim.stack.revert("removeVirtualIp");
  await converge(sim);
});
