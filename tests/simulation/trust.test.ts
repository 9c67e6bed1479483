/**
 * Tests that phoebe believes each writer only about what that writer has authority over. See "Who is
 * believed" in docs/security.md.
 */
import { describe, expect, test } from "vitest";
import type { KubernetesUpgrade } from "../../lib/clients/talos/api.ts";
import { converge, rewriteTalos, smallCluster } from "./helpers.ts";
import type { Simulation } from "./simulation.ts";

describe("a Kubernetes upgrade", () => {
  function addApiServerLookalike({ cluster }: Simulation, image: string): void {
    const metadata = { name: "lookalike", labels: { "k8s-app": "kube-apiserver" } };
    cluster.tenant.addPod(metadata, { containers: [{ name: "kube-apiserver", image }] });
  }

  /** Upgrades to v1.35.2, and returns what talosctl was told. */
  async function upgrade(sim: Simulation) {
    const sent: KubernetesUpgrade[] = [];
    rewriteTalos("upgradeKubernetes", (_answer, _address, upgrade) => void sent.push(upgrade));
    sim.stack.kubernetesVersion = "v1.35.2";
    await converge(sim);
    return sent;
  }

  test.each(["v1.35.1", "v1.35.2", "v1.20.0", "v1.99.0"])(
    "takes neither the image nor the version %s from a tenant's pod",
    async (tag) => {
      const sim = await smallCluster();
      addApiServerLookalike(sim, `tenant.example/kube-apiserver:${tag}`);
      expect(await upgrade(sim)).toMatchObject([
        { from: "v1.35.1", repositories: { "kube-apiserver": "registry.k8s.io/kube-apiserver" } },
      ]);
    },
  );

  test("takes each repository from the machine config, without its digest", async () => {
    const sim = await smallCluster();
    const image = `mirror.example:5000/scheduler:v1.35.1@sha256:${"0".repeat(64)}`;
    sim.drift("c1", { cluster: { scheduler: { image } } });
    const [sent] = await upgrade(sim);
    expect(sent?.repositories).toEqual({
      "kube-apiserver": "registry.k8s.io/kube-apiserver",
      "kube-controller-manager": "registry.k8s.io/kube-controller-manager",
      "kube-scheduler": "mirror.example:5000/scheduler",
      "kube-proxy": "registry.k8s.io/kube-proxy",
    });
  });

  test("fails while Talos reports that a component still runs the old version", async () => {
    const sim = await smallCluster();
    const image = "registry.k8s.io/kube-scheduler:v1.35.1";
    rewriteTalos("controlPlaneContainers", (containers) =>
      containers.map((each) => (each.name === "kube-scheduler" ? { ...each, image } : each)),
    );
    sim.stack.kubernetesVersion = "v1.35.2";
    expect((await sim.up()).error).toContain(`kube-scheduler on c1 runs ${image}`);
  });

  test("fails while Talos reports no components", async () => {
    const sim = await smallCluster();
    rewriteTalos("controlPlaneContainers", () => []);
    sim.stack.kubernetesVersion = "v1.35.2";
    expect((await sim.up()).error).toContain("c1 reports no control plane pods");
  });
});
