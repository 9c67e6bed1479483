/**
 * Version 0.9.0 has halted a rollout. Each story begins with what that version has stored, and with
 * what version 0.10.0 has made of it in one more run. The first run of a story only brings the
 * machines into their state.
 */

import { describe, expect, test } from "vitest";
import stored from "../../formats/halts-of-0.9.0-and-0.10.0.json" with { type: "json" };
import { brokenReleases, controlPlaneImages, type Json } from "../model/machine-config.ts";
import { type Setup, Simulation } from "../simulation.ts";
import { haltBy, halts } from "../support/halts.ts";
import { converge, expectStopped } from "../support/helpers.ts";

function storeBaseline({ cluster }: Simulation, baseline: Json): void {
  cluster.baseline.data["baseline.json"] = JSON.stringify(baseline);
}

/** A cluster whose upgrade has stored this baseline, and has not changed a node yet. */
async function upgrading(version: string, baseline: Json, setup: Setup): Promise<Simulation> {
  const sim = await Simulation.running({ controlPlane: 3, workers: 1, ...setup });
  sim.stack.kubernetesVersion = version;
  sim.after("POST /api/v1/namespaces/kube-system/configmaps", () => sim.kill());
  await sim.up();
  storeBaseline(sim, baseline);
  return sim;
}

const metadata = { name: "agent", namespace: "apps" };
const template = { spec: { volumes: [{ configMap: { name: "agent" } }] } };
const contents = JSON.stringify([
  { apiVersion: "v1", kind: "ConfigMap", metadata },
  { apiVersion: "apps/v1", kind: "DaemonSet", metadata, spec: { template } },
]);
const inlineAgent = { cluster: { inlineManifests: [{ name: "agent", contents }] } };
const appliedIn = ({ cluster }: Simulation) =>
  JSON.stringify([...cluster.manifests.objects.values()]);

describe.each(["0.9.0", "0.10.0"] as const)("as version %s has left it", (version) => {
  describe("a minor upgrade that has halted at kube-proxy", () => {
    async function halted(): Promise<Simulation> {
      const sim = await upgrading("v1.36.0", stored.kubeProxy[version], { patches: [inlineAgent] });
      const { cluster } = sim;
      for (const hostname of ["c1", "c2", "c3"]) {
        sim.drift(hostname, controlPlaneImages("v1.36.0"));
        sim.wait(60);
      }
      cluster.kubeProxyVersion = "v1.36.0";
      cluster.probePods.hasDns = () =>
        cluster.kubeProxyVersion !== "v1.36.0" || appliedIn(sim).includes("--new");
      return sim;
    }

    test("still holds", async () => expectStopped(await (await halted()).up(), ["halted"]));

    test("ends with a pin of the previous version", async () => {
      const sim = await halted();
      sim.stack.patch({ cluster: { proxy: { image: "registry.k8s.io/kube-proxy:v1.35.1" } } });
      await converge(sim);
      expect(sim.cluster.kubeProxyVersion).toBe("v1.35.1");
    });

    test("ends with a new flag, which restarts no other workload", async () => {
      const sim = await halted();
      sim.stack.patch({ cluster: { proxy: { extraArgs: { new: "true" } } } });
      await converge(sim);
      expect(appliedIn(sim)).not.toContain("restartedAt");
    });
  });

  test("a minor upgrade that has halted at an API server ends with the next patch version", async () => {
    const setup = { stack: { kubernetesVersion: "v1.34.4" } };
    const sim = await upgrading(brokenReleases.apiServer, stored.apiServer[version], setup);
    const { apiServer } = controlPlaneImages(brokenReleases.apiServer).cluster;
    sim.drift("c1", { cluster: { apiServer } });
    sim.wait(600);
    sim.stack.kubernetesVersion = "v1.35.10";
    const { changes } = await converge(sim);
    expect(changes.find((each) => each.startsWith("applyConfig"))).toContain("c1");
  });

  describe("a halt at an app on an unchanged node", () => {
    async function halted() {
      const sim = await Simulation.running({ controlPlane: 1, workers: 2 });
      const shop = sim.cluster.workloads.add("Deployment", "shop", {
        on: ["w2"],
        failsOn: () => sim.machine("c1").active?.text.includes("max-pods") === true,
      });
      sim.wait(60);
      sim.stack.patch("kubelet");
      await sim.up();
      storeBaseline(sim, stored.outsideCause[version]);
      const endCause = () => {
        shop.failsOn = () => false;
        sim.cluster.reconcile();
        sim.wait(3600);
      };
      return { sim, endCause };
    }

    test("ends with its outside cause", async () => {
      const { sim, endCause } = await halted();
      endCause();
      await converge(sim);
    });

    test("holds until then, and still ends with it", async () => {
      const { sim, endCause } = await halted();
      expectStopped(await sim.up(), ["halted"]);
      endCause();
      await converge(sim);
    });
  });
});

test("a halt whose pod has left the changed node holds, although 0.10.0 has noted its new node", async () => {
  const { sim } = await haltBy(halts.movablePod);
  halts.movablePod.hide(sim);
  sim.wait(600);
  storeBaseline(sim, stored.movablePod["0.10.0"]);
  expectStopped(await sim.up(), ["halted"]);
});
