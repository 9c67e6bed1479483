/** Drains agree with the API server's rules for evictions. */
import { expect, test } from "vitest";
import { converge, expectStopped, previewText, smallCluster } from "../support/helpers.ts";

test("a broken single replica under maxUnavailable: 1 is announced, and can be overridden", async () => {
  const sim = await smallCluster({ workers: 2 });
  const budget = { maxUnavailable: 1 };
  const app = sim.cluster.workloads.add("Deployment", "cache", { replicas: 1, on: ["w1"], budget });
  sim.wait(60);
  app.failsOn = () => true;
  sim.wait(7200);
  sim.stack.patch("needsReboot", "w1");
  expect(await previewText(sim)).toContain("pdb/apps/cache");
  expectStopped(await sim.up(), /apps\/cache allows no eviction/);
  sim.stack.allow = ["pdb/apps/cache"];
  expect((await converge(sim)).changes).toContain("delete cache");
});
