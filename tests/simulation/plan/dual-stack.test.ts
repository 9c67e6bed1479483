/** A second IP family for a running cluster. The model does not route that family. */

import { describe, expect, test } from "vitest";
import type { Simulation } from "../simulation.ts";
import {
  converge,
  expectFailed,
  expectRefused,
  expectStopped,
  smallCluster,
} from "../support/helpers.ts";

const allow = ["check/dual-stack"];
const [pods, services] = ["172.16.0.0/16", "10.96.0.0/12"];
const subnets = (podSubnets: string[], serviceSubnets = [services]) => ({
  cluster: { network: { podSubnets, serviceSubnets } },
});
const single = subnets([pods]);
const dual = subnets([pods, "fd00:1::/56"], [services, "fd00:2::/112"]);
const cluster = () => smallCluster({ controlPlane: 3, workers: 1, patches: [single] });
const dualNodesOf = ({ cluster }: Simulation) =>
  cluster.machines.filter(({ active }) => active?.text.includes("fd00:1::"));

test("appending a family is refused with its cost, and completes with the override", async () => {
  const sim = await cluster();
  sim.stack.patch(dual);
  const run = await sim.up();
  expectRefused(run, "dual-stack", "check/dual-stack");
  expect(run.error).toContain("Existing Nodes get no pod CIDR from it");
  await converge(sim, { allow });
  expect(dualNodesOf(sim)).toHaveLength(4);
});

test("the new family may bring its mask size, but not change the first family's", async () => {
  const sim = await cluster();
  const mask = (family: string) => ({
    cluster: { controllerManager: { extraArgs: { [`node-cidr-mask-size-${family}`]: "25" } } },
  });
  sim.stack.patch(dual);
  sim.stack.patch(mask("ipv6"));
  expect((await sim.up()).error).not.toContain("[immutable-setting]");
  sim.stack.patch(mask("ipv4"));
  expectStopped(await sim.up({ allow }), { check: "immutable-setting" });
});

test.each([
  ["a second subnet of the same family", [pods, "172.17.0.0/16"]],
  ["a new first subnet", ["fd00:1::/56", pods]],
  ["a changed first subnet", ["172.17.0.0/16", "fd00:1::/56"]],
  ["two more subnets", [pods, "fd00:1::/56", "fd00:3::/56"]],
])("the override does not accept %s", async (_, podSubnets) => {
  const sim = await cluster();
  sim.stack.patch(subnets(podSubnets));
  expectStopped(await sim.up({ allow }), { check: "immutable-setting" });
});

test.each<[string, (sim: Simulation) => void]>([
  ["lacks the patch", ({ stack }) => stack.patch(single, "c3")],
  ["is paused", ({ stack }) => Object.assign(stack.node("c3"), { paused: true })],
])("the override does not accept a control plane node that %s", async (_, leaveOut) => {
  const sim = await cluster();
  sim.stack.patch(dual);
  leaveOut(sim);
  expectStopped(await sim.up({ allow }), { check: "control-plane-mismatch", message: "c3" });
});

describe("removing the second family", () => {
  async function halfway() {
    const sim = await cluster();
    sim.stack.patch(dual);
    sim.stack.patch("crashKubelet", "w1");
    expectFailed(await sim.up({ allow }), ["rolled-back"]);
    expect(dualNodesOf(sim)).toHaveLength(3);
    sim.stack.revert("crashKubelet");
    sim.stack.patch(single);
    return sim;
  }

  test("needs no override if it undoes an unfinished rollout", async () => {
    const sim = await halfway();
    await converge(sim);
    expect(dualNodesOf(sim)).toEqual([]);
  });

  test("needs the override if that undo comes with another edit", async () => {
    const sim = await halfway();
    sim.stack.patch("kubelet");
    expectRefused(await sim.up(), "dual-stack", "check/dual-stack");
    await converge(sim, { allow });
  });

  test("has the override while the API is down, and no rollout can be read", async () => {
    const sim = await halfway();
    for (const hostname of ["c1", "c2", "c3"]) sim.drift(hostname, "crashApiServer");
    sim.wait(600);
    const { prevented } = await sim.preview();
    expect(prevented.refusals.map(({ check }) => check)).toContain("dual-stack");
    expect(prevented.refusals.map(({ check }) => check)).not.toContain("immutable-setting");
  });

  test("is refused once the rollout has finished", async () => {
    const sim = await cluster();
    sim.stack.patch(dual);
    await converge(sim, { allow });
    sim.stack.patch(single);
    expectStopped(await sim.up({ allow }), { check: "immutable-setting" });
  });
});
