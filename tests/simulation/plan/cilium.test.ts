/** The refusal of a Cilium that does not start on the kernel of Talos 1.15. */

import { expect, test } from "vitest";
import { formatFinding } from "../../../lib/rollout/format/plan.ts";
import { noAnswer } from "../model/process.ts";
import { Simulation } from "../simulation.ts";
import {
  converge,
  expectRefused,
  expectStopped,
  rewriteApi,
  smallCluster,
  throwing,
} from "../support/helpers.ts";
import { addReleases, declareChart } from "../support/releases.ts";

/** Returns the versions of Cilium that the plan's refusals mention: the old, then the advised. */
async function refusedVersionsOf(sim: Simulation): Promise<string[]> {
  const text = (await sim.preview()).prevented.refusals.map(formatFinding).join("\n");
  return text.match(/(?<=Cilium (to )?)\d[\d.]+/g) ?? [];
}

/** Returns a cluster whose CNI has this image, and whose stack declares Talos 1.15.1. */
async function upgradeBeside(image: string, talosVersion = "v1.14.1"): Promise<Simulation> {
  const sim = await smallCluster({ stack: { talosVersion } });
  rewriteApi(/^\/apis\/apps\/v1\/daemonsets/, (answer) => {
    for (const { spec } of answer.items) spec.template.spec.containers = [{ image }];
    return answer;
  });
  sim.stack.talosVersion = "v1.15.1";
  return sim;
}

const old = "quay.io/cilium/cilium:v1.20.1";

test.each([
  [`${old}@sha256:0a1b`, ["1.20.1", "1.20.2"]],
  ["mirror.test:5000/cilium:v1.19.7", ["1.19.7", "1.19.8"]],
  ["quay.io/cilium/cilium:v1.17.20", ["1.17.20", "1.18.14"]],
  ["docker.io/rancher/mirrored-cilium-cilium:v1.19.6", ["1.19.6", "1.19.8"]],
  ["quay.io/cilium/cilium:v1.20.0-rc.1", ["1.20.0", "1.20.2"]],
  ["quay.io/cilium/cilium-envoy:v1.19.1", []],
  ["quay.io/cilium/cilium:v1.18.14", []],
  ["quay.io/cilium/cilium:v1.19.8", []],
  ["quay.io/cilium/cilium:v1.20.2", []],
  ["quay.io/cilium/cilium:v1.21.0", []],
  ["quay.io/cilium/cilium:v1.20.1-patched", []],
  ["quay.io/cilium/cilium:latest", []],
  ["quay.io/cilium/cilium@sha256:1201", []],
  ["ghcr.io/siderolabs/flannel:v0.28.9", []],
])("an upgrade to Talos 1.15 beside %s is refused for %j", async (image, expected) => {
  const sim = await upgradeBeside(image);
  expect(await refusedVersionsOf(sim)).toEqual(expected);
});

test.each([
  ["v1.14.1", "v1.14.2"],
  ["v1.15.0", "v1.15.1"],
])("an upgrade from %s to %s is not refused for an old Cilium", async (from, to) => {
  const sim = await upgradeBeside(old, from);
  sim.stack.talosVersion = to;
  expect(await refusedVersionsOf(sim)).toEqual([]);
});

test("the old version in the files is ignored once Flux has upgraded Cilium", async () => {
  const sim = await upgradeBeside("quay.io/cilium/cilium:v1.20.2");
  sim.stack.cilium = { version: "1.20.1", isManaged: false };
  expect(await refusedVersionsOf(sim)).toEqual([]);
});

test.each([
  ["after nodes", false, ["1.20.1", "1.20.2"]],
  ["CNI before nodes", true, []],
])(
  "a run that upgrades Cilium in the order %j is judged accordingly",
  async (order, fails, refused) => {
    const sim = await upgradeBeside(old);
    const { agents } = addReleases(sim);
    agents.failsOn = () => fails;
    sim.wait(600);
    declareChart(sim, "cilium", "harmless");
    sim.stack.cilium = { version: "1.20.2", isManaged: true };
    expect((await sim.preview()).work.releaseOrder).toBe(order);
    expect(await refusedVersionsOf(sim)).toEqual(refused);
  },
);

test.each([
  ["v1.15.0", "1.20.1", ["1.20.1", "1.20.2"]],
  ["v1.15.0", "1.20.2", []],
  ["v1.14.1", "1.20.1", []],
])(
  "a new cluster with Talos %s and Cilium %s is refused for %j",
  async (talos, version, expected) => {
    const sim = new Simulation({ controlPlane: 1, stack: { talosVersion: talos } });
    sim.stack.releases = [{ name: "apps/cilium", isManaged: false, isCni: true }];
    sim.stack.cilium = { version, isManaged: false };
    expect(await refusedVersionsOf(sim)).toEqual(expected);
  },
);

test("the refusal changes nothing, and its override lets the upgrade go ahead", async () => {
  const sim = await upgradeBeside(old);
  expectRefused(await sim.up(), "cilium-kernel", "check/cilium-kernel");
  await converge(sim, { allow: ["check/cilium-kernel"] });
});

test("a pod that an update of Cilium has not replaced counts, because it outlasts the reboot", async () => {
  const sim = await upgradeBeside("quay.io/cilium/cilium:v1.20.2");
  rewriteApi(/\/pods/, (answer) => {
    for (const { metadata, spec } of answer.items ?? [])
      if (metadata.ownerReferences?.[0]?.kind === "DaemonSet" && spec.nodeName === "w1")
        spec.containers = [{ image: old }];
    return answer;
  });
  expect(await refusedVersionsOf(sim)).toEqual(["1.20.1", "1.20.2"]);
  sim.stack.node("w1").paused = true;
  expect(await refusedVersionsOf(sim)).toEqual([]);
});

test("a CNI that cannot be read keeps the first node from getting Talos 1.15", async () => {
  const sim = await smallCluster();
  sim.stack.talosVersion = "v1.15.1";
  rewriteApi(/^\/apis\/apps\/v1\/daemonsets/, throwing(noAnswer));
  expectStopped(await sim.up(), { check: "cilium-kernel", message: /could not be read/ });
});

test("a cluster on Talos 1.15 does not get an old Cilium", async () => {
  const sim = await smallCluster({ stack: { talosVersion: "v1.15.0" } });
  addReleases(sim);
  declareChart(sim, "cilium", "harmless");
  sim.stack.cilium = { version: "1.20.1", isManaged: true };
  expect(await refusedVersionsOf(sim)).toEqual(["1.20.1", "1.20.2"]);
});

test("a new cluster does not get an old Cilium from an inline manifest", async () => {
  const contents = `kind: DaemonSet\ncontainers:\n  - image: "${old}@sha256:0a1b"\n`;
  const patches = [{ cluster: { inlineManifests: [{ name: "cni", contents }] } }];
  const sim = new Simulation({ controlPlane: 1, patches, stack: { talosVersion: "v1.15.0" } });
  expect(await refusedVersionsOf(sim)).toEqual(["1.20.1", "1.20.2"]);
});
