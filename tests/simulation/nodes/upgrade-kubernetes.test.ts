/** Tests the step that upgrades Kubernetes on the control plane. */
import { describe, expect, test } from "vitest";
import { applyStep } from "../../../lib/rollout/apply.ts";
import { controlPlaneImages, kubeletImage } from "../model/machine-config.ts";
import { Simulation } from "../simulation.ts";
import {
  converge,
  disruptionsOf,
  expectFailed,
  expectStopped,
  killUpAfter,
  rewriteApi,
  smallCluster,
} from "../support/helpers.ts";

describe("a Kubernetes upgrade", () => {
  test("is not made without an approval", async () => {
    const sim = await smallCluster();
    const input = { kind: "kubernetes", kubernetesVersion: "v1.36.0", controlPlane: [] } as const;
    const run = await sim.command(async (context) => {
      await applyStep(context, input, undefined, undefined);
    });
    expect(run.changes).toEqual([]);
  });

  test("that was planned for kube-proxy does not change the control plane", async () => {
    const sim = await smallCluster();
    sim.cluster.kubeProxyVersion = "v1.35.0";
    sim.after("GET /apis/apps/v1/namespaces/kube-system/daemonsets/kube-proxy", () =>
      sim.drift("c1", controlPlaneImages("v1.35.0")),
    );
    expectStopped(await sim.up(), ["exceeds-plan", "Kubernetes"]);
  });

  test("does not undo a later version that was configured before it got the lease", async () => {
    const sim = await smallCluster();
    sim.stack.kubernetesVersion = "v1.35.2";
    sim.after(
      (call, mutates) => mutates && call.includes("/leases"),
      () => sim.drift("c1", controlPlaneImages("v1.36.0")),
    );
    expectStopped(await sim.up(), ["refused", "does not go back a minor version"]);
  });

  test("fails if a component keeps its version, although talosctl succeeds", async () => {
    const sim = await smallCluster();
    sim.stack.kubernetesVersion = "v1.36.0";
    const containers = [{ name: "kube-proxy", image: "kube-proxy:v1.35.1" }];
    rewriteApi(/daemonsets\/kube-proxy$/, () => ({ spec: { template: { spec: { containers } } } }));
    const run = await sim.up();
    expectFailed(run, ["kubernetes-incomplete", "kube-proxy runs kube-proxy:v1.35.1"]);
    expect(run.changes.filter((change) => change.startsWith("applyConfig"))).toEqual([]);
  });
});

describe("a Kubernetes upgrade that was killed before it updated kube-proxy", () => {
  test("is finished although the state is lost", async () => {
    const sim = await smallCluster();
    sim.stack.kubernetesVersion = "v1.36.0";
    await killUpAfter(sim, "upgradeComponents c1");
    sim.losePulumiState();
    await converge(sim);
    expect(sim.cluster.kubeProxyVersion).toBe("v1.36.0");
  });

  test("is finished without Pulumi state although only a worker's kubelet is old", async () => {
    const sim = Simulation.unmanaged({ controlPlane: 1, workers: 1 });
    sim.drift("w1", kubeletImage("v1.35.0"));
    sim.wait(60);
    sim.cluster.kubeProxyVersion = "v1.35.0";
    await converge(sim);
    expect(sim.cluster.kubeProxyVersion).toBe("v1.35.1");
  });

  test("waits while a control plane node is paused", async () => {
    const sim = await Simulation.running();
    sim.stack.kubernetesVersion = "v1.36.0";
    await killUpAfter(sim, "upgradeComponents c3");
    sim.stack.node("c3").paused = true;
    expect(disruptionsOf(await sim.up())).toEqual([]);
  });
});
