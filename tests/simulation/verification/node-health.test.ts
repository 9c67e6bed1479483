/** What a node must show after a reboot, before it is uncordoned and the next one follows. */
import { describe, expect, test } from "vitest";
import type { Machine } from "../model/machine.ts";
import { type Json, merge, patchConfig } from "../model/machine-config.ts";
import { noAnswer } from "../model/process.ts";
import type { Simulation } from "../simulation.ts";
import {
  disruptionsOf,
  expectStopped,
  rewriteApi,
  rewriteMachineStatus,
  rewriteNode,
  rewriteService,
  rewriteTalos,
  smallCluster,
} from "../support/helpers.ts";

const rewriteNodeStatus = (status: object) => rewriteNode("c1", (node) => merge(node, { status }));

const rewritePod = (name: string, status: object) =>
  rewriteApi(/nodeName%3Dc1/, ({ items }) => ({
    items: items.map((pod: Json) => (pod.metadata.name === name ? merge(pod, { status }) : pod)),
  }));

const notReady = { conditions: [{ type: "Ready", status: "False", message: "no network" }] };

test.each<[string, (machine: Machine) => unknown, string]>([
  [
    "its Node is Ready only from the previous boot",
    ({ bootId }) => rewriteNodeStatus({ nodeInfo: { bootID: bootId } }),
    "has not reported since the boot",
  ],
  ["its Node is not Ready", () => rewriteNodeStatus(notReady), "no network"],
  [
    "its kubelet has another version",
    () => rewriteNodeStatus({ nodeInfo: { kubeletVersion: "v1.35.0" } }),
    "its kubelet still runs v1.35.0",
  ],
  [
    "Talos is still booting",
    (machine) => rewriteMachineStatus(machine, { stage: "booting" }),
    "it is booting",
  ],
  [
    "Talos has an unmet condition",
    (machine) =>
      rewriteMachineStatus(machine, { unmetConditions: [{ name: "time", reason: "not in sync" }] }),
    "time: not in sync",
  ],
  [
    "its kubelet fails its health check",
    (machine) => rewriteService(machine, "kubelet", { healthy: false }),
    "its kubelet is unhealthy",
  ],
  [
    "its etcd fails its health check",
    (machine) => rewriteService(machine, "etcd", { healthy: false }),
    "its etcd is unhealthy",
  ],
  [
    "its etcd is stopping",
    (machine) => rewriteService(machine, "etcd", { state: "Stopping" }),
    "its etcd is unhealthy (Stopping)",
  ],
  [
    "the scheduler has no leader",
    () => rewriteApi(/leases\/kube-scheduler/, () => ({ spec: {} })),
    "kube-scheduler has no leader",
  ],
  [
    "Talos lists no static pods",
    () => rewriteTalos("staticPods", () => []),
    "has no control plane pods",
  ],
  [
    "a static pod runs with an older config",
    () =>
      rewriteTalos("staticPods", (pods) =>
        pods.map((pod) => ({ ...pod, versions: { "talos.dev/config-version": "newer" } })),
      ),
    "does not run with its new config",
  ],
  [
    "a static pod is not ready",
    () => rewritePod("kube-scheduler-c1", notReady),
    "kube-scheduler is not ready",
  ],
  [
    "another node answers at its address",
    () => rewriteTalos("hostname", () => "c9"),
    "is the node c9",
  ],
  [
    "it has booted another image",
    (machine) =>
      Object.assign(machine, { installed: { ...machine.image, talosVersion: "v1.14.2" } }),
    "came back with another image",
  ],
  [
    "it has booted another config",
    (machine) => machine.active && machine.apply(patchConfig(machine.active, "sysctl"), "staged"),
    "its config differs",
  ],
])("a rolling reboot stops at a node if %s", async (_, arrange, reason) => {
  const sim = await smallCluster();
  sim.after("reboot c1", () => arrange(sim.machine("c1")));
  const run = await sim.reboot();
  expect(run.error).toContain(reason);
  expect(disruptionsOf(run)).toEqual(["drain c1", "reboot c1"]);
  expect(sim.isCordoned("c1")).toBe(true);
});

describe("a healthy node is not rebooted", () => {
  test.each<[string, (sim: Simulation) => unknown, string]>([
    ["another node has lost its disk", (sim) => sim.wipe("w2"), "is in maintenance mode"],
    [
      "the kubelet of a control plane node is down",
      (sim) => sim.inject("kubeletDown", "c1"),
      "c1 (192.0.2.11): its kubelet",
    ],
  ])("while %s", async (_, arrange, reason) => {
    const sim = await smallCluster({ workers: 2 });
    arrange(sim);
    sim.wait(120);
    expectStopped(await sim.reboot("w1"), ["peer-down", reason]);
  });

  test("while the services of a control plane node are unknown", async () => {
    const sim = await smallCluster();
    rewriteTalos("services", (services, address) => {
      if (address === sim.machine("c1").address) throw noAnswer;
      return services;
    });
    expectStopped(await sim.reboot("w1"), ["peer-down", "c1 (192.0.2.11): no answer"]);
  });

  test("while a worker that a killed run rebooted is still broken", async () => {
    const sim = await smallCluster({ workers: 2 });
    sim.inject("losesDiskOnReboot", "w2");
    sim.after("reboot w2", () => sim.kill());
    await sim.reboot("w2");
    sim.wait(120);
    expectStopped(await sim.reboot("w1"), ["peer-down", /w2.*has not passed verification/]);
  });

  test("as a repair, merely because its own health check gets no answer", async () => {
    const sim = await smallCluster({ workers: 2 });
    sim.inject("powerOff", "w2");
    sim.before("probe w2", () =>
      rewriteTalos("services", (services, address) => {
        if (address === sim.machine("w1").address) throw noAnswer;
        return services;
      }),
    );
    expectStopped(await sim.reboot("w1"), ["peer-down", /w2.* is unreachable/]);
  });
});
