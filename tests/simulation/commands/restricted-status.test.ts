/** The status without the cluster's secrets. */
import { expect, test } from "vitest";
import { Code, StatusError } from "../../../lib/clients/talos/grpc.ts";
import { readRestrictedStatus } from "../../../lib/operations/restricted-status.ts";
import type { Simulation } from "../simulation.ts";
import { answerOf } from "../support/decisions.ts";
import { smallCluster } from "../support/helpers.ts";

/** The model's only way to read the image also reads the config, so the test does that itself. */
const statusOf = (sim: Simulation) =>
  answerOf(sim, async (context) => {
    const forbidden = ["configs", "systemState", "bootId"];
    const talos = new Proxy(context.talos, {
      get(target, name: keyof typeof context.talos) {
        if (forbidden.includes(name)) throw new Error(`os:reader may not call ${name}`);
        if (name === "staticPods" && sim.machine("c1").hasEtcdControllers)
          return () =>
            Promise.reject(new StatusError("c1", Code.PermissionDenied, "not authorized"));
        return target[name]?.bind(target);
      },
    });
    const readImage = (address: string) => context.talos.systemState(address);
    return (await readRestrictedStatus({ ...context, talos }, sim.stack.declare(), readImage))
      .status;
  });

test.each<[string, (sim: Simulation) => unknown, string]>([
  ["a healthy cluster", () => {}, "as declared"],
  ["another Talos", (sim) => Object.assign(sim.stack, { talosVersion: "v1.14.2" }), "different"],
  [
    "another Kubernetes",
    (sim) => Object.assign(sim.stack, { kubernetesVersion: "v1.37.9" }),
    "different",
  ],
  ["a broken kubelet", (sim) => sim.inject("kubeletDown", "w1"), "different"],
  ["a node that is off", (sim) => sim.inject("powerOff", "w1"), "unknown"],
])("the verdict on %s", async (_, prepare, verdict) => {
  const sim = await smallCluster();
  prepare(sim);
  expect((await statusOf(sim)).verdict).toBe(verdict);
});

test("Talos 1.15 hides its static pods from the role, which still sees a broken API server", async () => {
  const sim = await smallCluster({ controlPlane: 3, stack: { talosVersion: "v1.15.0" } });
  expect((await statusOf(sim)).verdict).toBe("as declared");
  sim.drift("c2", "crashApiServer");
  sim.wait(60);
  expect((await statusOf(sim)).verdict).toBe("different");
});
