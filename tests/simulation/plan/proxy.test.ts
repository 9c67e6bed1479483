/** A worker must reach trustd without its proxy, unless the user says that the proxy gets there. */

import { describe, expect, test } from "vitest";
import { warnOfTrustdProxy } from "../../../lib/rollout/validation/proxy.ts";
import type { Patch } from "../model/machine-config.ts";
import { Simulation } from "../simulation.ts";
import { converge, expectRefused } from "../support/helpers.ts";

const check = "trustd-proxy";
const override = `check/${check}`;
const https_proxy = "http://proxy.example:3128";
const env = (variables: object): Patch => ({ machine: { env: variables } });
const lacking = env({ https_proxy, no_proxy: "localhost" });

async function withPatch(patch: Patch, ...hostnames: string[]) {
  const sim = await Simulation.running({ controlPlane: 3, workers: 1 });
  sim.stack.patch(patch, ...hostnames);
  return sim;
}

const isRefused = async (sim: Simulation) =>
  (await sim.preview()).prevented.refusals.some((each) => each.check === check);

describe("a proxy that gets a worker's requests for trustd", () => {
  test("is refused before any change, and the override lets it through once and for all", async () => {
    const sim = await withPatch(lacking);
    expectRefused(await sim.up(), check, override);
    await converge(sim, { allow: [override] });
    sim.stack.patch("needsReboot");
    await converge(sim);
  });

  test.each<[string, Patch]>([
    ["no no_proxy", env({ https_proxy })],
    ["capitals", env({ HTTPS_PROXY: https_proxy })],
    ["names only", env({ https_proxy, no_proxy: "c1,c2,c3,.local" })],
    ["the API server's port only", env({ https_proxy, no_proxy: "192.0.2.11:6443" })],
    ["a wildcard, which Go does not know", env({ https_proxy, no_proxy: "192.0.2.*" })],
    ["a NO_PROXY that wins", env({ https_proxy, no_proxy: "*", NO_PROXY: "localhost" })],
    [
      "a document",
      { apiVersion: "v1alpha1", kind: "EnvironmentConfig", variables: { https_proxy } },
    ],
  ])("is refused with %s", async (_, patch) => {
    expect(await isRefused(await withPatch(patch))).toBe(true);
  });

  test("is refused for a new worker", async () => {
    const sim = await Simulation.running({ controlPlane: 1, workers: 0 });
    sim.addNode("w1");
    sim.stack.patch(lacking, "w1");
    expectRefused(await sim.up(), check, override);
  });

  test("is refused if it replaces one that works", async () => {
    const sim = await withPatch(lacking);
    await converge(sim, { allow: [override] });
    sim.stack.patch(env({ https_proxy: "http://other.example:3128" }));
    expect(await isRefused(sim)).toBe(true);
  });

  test("gets a warning without a cluster, unless the stack file has the override", async () => {
    const declared = (await withPatch(lacking)).stack.declare();
    expect(warnOfTrustdProxy(declared)).toEqual([expect.stringMatching(/^w1: no_proxy/)]);
    const cluster = { ...declared.cluster, allow: [override] };
    expect(warnOfTrustdProxy({ ...declared, cluster })).toEqual([]);
  });
});

test.each<[string, Patch, string?]>([
  ["the nodes' subnet in no_proxy", env({ https_proxy, no_proxy: "localhost, 192.0.2.0/24" })],
  ["one control plane node in no_proxy", env({ https_proxy, no_proxy: "192.0.2.12" })],
  ["only http_proxy", env({ http_proxy: https_proxy })],
  ["a proxy on a control plane node, which signs its own certificate", lacking, "c1"],
])("%s is not refused", async (_, patch, hostname = "w1") => {
  expect(await isRefused(await withPatch(patch, hostname))).toBe(false);
});
