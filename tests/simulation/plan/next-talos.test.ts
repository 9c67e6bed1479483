/** A node boots another minor version of Talos only with a config that works there. */

import { describe, expect, onTestFinished, test, vi } from "vitest";
import { Simulation } from "../simulation.ts";
import { converge, expectRefused, expectStopped, smallCluster } from "../support/helpers.ts";
import { byName, encrypted, key, on, userVolume } from "../support/volumes.ts";

const document = (kind: string, content: object = {}) => ({
  apiVersion: "v1alpha1",
  kind,
  ...content,
});
const smart = document("DiskSMARTConfig", { interval: "1h" });
const on115 = () => smallCluster({ stack: { talosVersion: "v1.15.0" } });
const refusalsOf = async (sim: Simulation) =>
  (await sim.preview()).prevented.refusals.map(({ check }) => check);

test("an unclean mount path has to be corrected before the upgrade to Talos 1.15", async () => {
  const service = (mountPath: string) =>
    document("ExtensionServiceConfig", { name: "a", configFiles: [{ content: "a", mountPath }] });
  const sim = await smallCluster({ patches: [service("/etc//a")] });
  for (const node of sim.stack.nodes) node.patches = [service("/etc/a")];
  sim.stack.talosVersion = "v1.15.0";
  expectStopped(await sim.up(), { check: "rejected-config", message: /mountPath/ });
});

test("a minor upgrade is refused if talosctl rejects the config that a node would boot", async () => {
  const sim = await smallCluster();
  sim.stack.talosVersion = "v1.15.0";
  const declared = { ...sim.stack.declare(), findConfigError: async () => "holdTime is too short" };
  const spy = vi.spyOn(sim.stack, "declare").mockReturnValue(declared);
  onTestFinished(() => spy.mockRestore());
  expectStopped(await sim.up(), { check: "rejected-config", message: /holdTime is too short/ });
});

test("a field of Talos 1.15 is removed before a node goes back to Talos 1.14", async () => {
  const checkTrustd = { machine: { features: { trustdCheckExtKeyUsage: true } } };
  const sim = await on115();
  sim.stack.patch(checkTrustd, "w1");
  await converge(sim);
  sim.stack.revert(checkTrustd);
  sim.stack.node("w1").talosVersion = "v1.14.1";
  const { actions } = (await sim.preview({ allow: ["downgrade/v1.15.0"] })).work;
  expect(actions.slice(0, 2).map(({ type }) => type)).toEqual(["config", "upgrade"]);
});

describe("a setting of Talos 1.15", () => {
  const rejected = { check: "rejected-config", message: /does not know DiskSMARTConfig/ } as const;

  test("is not installed with Talos 1.14", async () => {
    expectStopped(await new Simulation({ controlPlane: 1, patches: [smart] }).up(), rejected);
  });

  test("is not sent to a machine that has booted Talos 1.14", async () => {
    const sim = new Simulation({ controlPlane: 1, patches: [smart] });
    sim.stack.talosVersion = "v1.15.0";
    expectStopped(await sim.up(), { check: "old-iso" });
  });

  test("is not kept by a node that goes back to Talos 1.14", async () => {
    const sim = await on115();
    sim.stack.patch(smart, "w1");
    await converge(sim);
    sim.stack.allow = ["downgrade/v1.15.0"];
    sim.stack.talosVersion = "v1.14.1";
    expectStopped(await sim.up(), rejected);
    sim.stack.revert(smart);
    await converge(sim);
  });
});

describe("a volume that finds no disk", () => {
  test.each([
    ["a TPM key", key.tpm(0), "v1.15.0", ["volume-disk"]],
    ["a TPM key", key.tpm(0), "v1.14.2", []],
    ["another key", key.nodeId(0), "v1.15.0", []],
  ])(
    "and has %s (%j) meets an upgrade to %s with the refusals %j",
    async (_, volumeKey, to, checks) => {
      const sim = await smallCluster();
      const volume = userVolume("data", on(byName("sdz")), encrypted([volumeKey]));
      sim.drift("w1", volume);
      sim.stack.patch(volume, "w1");
      sim.wait(60);
      sim.stack.talosVersion = to;
      expect(await refusalsOf(sim)).toEqual(checks);
    },
  );
});

describe("KubePrism's readiness check", () => {
  const check = (readinessCheck: boolean) =>
    document("KubePrismConfig", { port: 7445, readinessCheck });
  const anonymous = { cluster: { apiServer: { extraArgs: { "anonymous-auth": "true" } } } };
  const stack = { talosVersion: "v1.15.0" };

  test("is refused in a new cluster whose API server has the legacy form", async () => {
    const sim = new Simulation({ controlPlane: 1, stack, patches: [check(true)] });
    expectRefused(await sim.up(), "kubeprism-readiness", "check/kubeprism-readiness");
    sim.stack.patch(anonymous);
    expect(await refusalsOf(sim)).toEqual([]);
  });

  test("has to be off on the workers before anonymous access ends", async () => {
    const sim = await smallCluster({ stack, patches: [check(true), anonymous] });
    sim.stack.revert(anonymous);
    sim.stack.patch(check(false));
    expectStopped(await sim.up(), { check: "kubeprism-readiness", message: /First set/ });

    sim.stack.patch(anonymous);
    await converge(sim);
    sim.stack.revert(anonymous);
    await converge(sim);
  });

  test("does not block a cluster that has it already", async () => {
    const sim = await smallCluster({ stack, patches: [check(true)] });
    expect(await refusalsOf(sim)).toEqual([]);
  });
});
