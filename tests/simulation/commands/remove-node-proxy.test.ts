/** Workers with a proxy keep a control plane node that they reach directly. */

import { describe, test } from "vitest";
import { Simulation } from "../simulation.ts";
import { converge, expectStopped, expectSuccess } from "../support/helpers.ts";

const proxy = (no_proxy: string, login = "") => ({
  machine: { env: { https_proxy: `http://${login}proxy.example:3128`, no_proxy } },
});
const withProxy = (no_proxy: string, login?: string) =>
  Simulation.running({ controlPlane: 3, workers: 1, patches: [proxy(no_proxy, login)] });

describe("the only control plane node in no_proxy", () => {
  test("is removed once no_proxy has the others", async () => {
    const sim = await withProxy("192.0.2.13");
    expectStopped(await sim.removeNode("c3", "reset"), ["refused", { check: "trustd-proxy" }]);
    sim.stack.patch(proxy("192.0.2.0/24"), "w1");
    await converge(sim);
    await expectSuccess(sim, sim.removeNode("c3", "reset"));
  });

  test("is removed with the override", async () => {
    const sim = await withProxy("192.0.2.13");
    await expectSuccess(sim, sim.removeNode("c3", "reset", { allow: ["check/trustd-proxy"] }));
  });
});

test.each([
  ["another is in no_proxy", "192.0.2.12,192.0.2.13"],
  ["the proxy has always got the requests", "localhost"],
])("a control plane node is removed if %s", async (_, no_proxy) => {
  const sim = await withProxy(no_proxy);
  await expectSuccess(sim, sim.removeNode("c3", "reset"));
});

test("a proxy that has always got the requests may get a new password", async () => {
  const sim = await withProxy("localhost", "ada:old@");
  sim.stack.patch(proxy("localhost", "ada:new@"), "w1");
  await converge(sim);
});
