/** Documents and versions of Talos that the lab does not have. */
import { describe, expect, onTestFinished, test, vi } from "vitest";
import { ClientError } from "../../../lib/util/errors.ts";
import { FakeTalos } from "../model/talos-api.ts";
import { Simulation } from "../simulation.ts";
import {
  converge,
  disruptionsOf,
  expectFailed,
  expectStopped,
  previewText,
  smallCluster,
} from "../support/helpers.ts";

const document = (kind: string, content: object = {}) => ({
  apiVersion: "v1alpha1",
  kind,
  ...content,
});

describe("a document of an unknown kind", () => {
  // The last three have the names of families that skip try mode, or need a reboot.
  test.each([
    "InventedConfig",
    "KubeInventedConfig",
    "RegistryInventedConfig",
    "InventedVolumeConfig",
  ])("%s gets try mode and a warning, but no reboot", async (kind) => {
    const sim = await smallCluster();
    sim.stack.patch(document(kind, { encryption: { provider: "a" } }), "w1");
    expect((await sim.preview()).work.actions).toMatchObject([{ mode: "restart", tryFirst: true }]);
    expect(await previewText(sim)).toContain(`does not know the effects of changing a ${kind}`);

    const run = await converge(sim);
    expect(run.changes.slice(-2)).toEqual(["applyConfig w1 try", "applyConfig w1 no-reboot"]);
    expect(disruptionsOf(run)).toEqual([]);
  });

  test("gets no warning when other settings change", async () => {
    const sim = await smallCluster({ patches: [document("InventedConfig")] });
    sim.stack.patch("network");
    expect(await previewText(sim)).not.toContain("does not know");
  });

  test("is reverted if it cuts the connection", async () => {
    const sim = await smallCluster();
    sim.stack.patch(document("KubeInventedConfig", { name: "apid" }), "w1");
    expectFailed(await sim.up(), ["config-reverted", { nodes: ["w1"] }]);
    expect(sim.machine("w1").isReachable).toBe(true);
  });

  test("waits for the gates of a restart", async () => {
    const sim = await Simulation.running({ controlPlane: 3, workers: 0 });
    sim.stack.patch(document("InventedConfig"), "c1");
    sim.inject("etcdDown", "c2");
    const run = await sim.up();
    expectFailed(run, ["etcd-member-unhealthy", /c2/]);
    expect(run.changes.filter((change) => change.startsWith("applyConfig"))).toEqual([]);
  });
});

describe.each([
  ["cluster.etcd", (etcd: object) => ({ cluster: { etcd } })],
  ["EtcdMemberConfig", (etcd: object) => document("EtcdMemberConfig", etcd)],
])("%s", (_, patchOf) => {
  const image = "registry.k8s.io/etcd:v3.7.3";
  const cluster = () => smallCluster({ stack: { talosVersion: "v1.15.0" } });

  test("a new image is pulled first, and gets a snapshot and no reboot", async () => {
    const sim = await cluster();
    sim.stack.patch(patchOf({ image }), "c1");
    expect((await sim.preview()).work.pulls).toMatchObject([{ images: [{ reference: image }] }]);
    expect(disruptionsOf(await converge(sim))).not.toContain("reboot c1");
    expect(sim.cluster.snapshots.at(-1)?.label).toBe("before-etcd-image");
  });

  test("a flag that stops etcd is rolled back", async () => {
    const sim = await Simulation.running({ workers: 0, stack: { talosVersion: "v1.15.0" } });
    sim.stack.patch(patchOf({ extraArgs: { "unknown-flag": "true" } }), "c1");
    expectFailed(await sim.up(), ["rolled-back"]);
  });
});

test("moving etcd's settings to documents needs no pull, snapshot or reboot", async () => {
  const sim = await smallCluster({ stack: { talosVersion: "v1.15.0" } });
  const member = {
    image: "registry.k8s.io/etcd:v3.7.3",
    extraArgs: { "election-timeout": "5000" },
  };
  sim.stack.patch({ cluster: { etcd: { ...member, ca: { crt: "etcd-ca" } } } }, "c1");
  await converge(sim);
  const snapshots = sim.cluster.snapshots.length;

  sim.wait(7200); // The last snapshot is no longer recent.
  sim.stack.patch({ cluster: { etcd: null } }, "c1");
  sim.stack.patch(document("EtcdMemberConfig", member), "c1");
  sim.stack.patch(document("EtcdCAConfig", { issuingCA: { cert: "etcd-ca" } }), "c1");
  expect((await sim.preview()).work.pulls).toEqual([]);
  expect(disruptionsOf(await converge(sim))).toEqual([]);
  expect(sim.cluster.snapshots).toHaveLength(snapshots);
});

describe("an upgrade to Talos 1.15", () => {
  test("is refused while the node has an authorizer that it rejects", async () => {
    const sim = await smallCluster();
    const authorizer = (type: string) =>
      document("KubeAuthorizerConfig", { name: "a", webhook: { connectionInfo: { type } } });
    sim.stack.patch(authorizer("KubeConfigFile"), "c1");
    await converge(sim);

    sim.stack.patch(authorizer("InClusterConfig"), "c1");
    sim.stack.talosVersion = "v1.15.0";
    expectStopped(await sim.up(), { check: "rejected-config" });

    sim.stack.talosVersion = "v1.14.1";
    await converge(sim);
    sim.stack.talosVersion = "v1.15.0";
    await converge(sim);
  });

  test("is refused while the node has a flag for a token webhook, which it rejects", async () => {
    const sim = await smallCluster();
    const extraArgs = { "authentication-token-webhook-cache-ttl": "1m" };
    const patch = document("KubeAPIServerConfig", { extraArgs });
    sim.stack.patch(patch, "c1");
    await converge(sim);
    sim.stack.talosVersion = "v1.15.0";
    expectStopped(await sim.up(), { check: "rejected-config", message: /token-webhook/ });
  });

  test("keeps the way back, because etcd keeps its minor version", async () => {
    const sim = await smallCluster();
    sim.stack.talosVersion = "v1.15.0";
    expect((await converge(sim)).plan?.shown.noWayBack).toBeUndefined();
    sim.stack.talosVersion = "v1.14.1";
    await converge(sim, { allow: ["downgrade/v1.15.0"] });
  });

  const checkTrustd = { machine: { features: { trustdCheckExtKeyUsage: true } } };

  test.each([
    ["keeps its version", { talosVersion: "v1.14.1" }],
    ["is paused", { paused: true }],
  ])("cannot make a worker check trustd while a control plane node %s", async (_, entry) => {
    const sim = await smallCluster({ controlPlane: 3 });
    sim.stack.talosVersion = "v1.15.0";
    Object.assign(sim.stack.node("c2"), entry);
    sim.stack.patch(checkTrustd, "w1");
    expectStopped(await sim.up(), {
      check: "trustd-certificate",
      message: /needs Talos 1.15 on every control plane node. Upgrade c2 first/,
    });
  });

  test("can make a worker check trustd in the run that upgrades the control plane", async () => {
    const sim = await smallCluster();
    sim.stack.talosVersion = "v1.15.0";
    sim.stack.patch(checkTrustd, "w1");
    const { changes } = await converge(sim);
    expect(changes.indexOf("applyConfig w1 try")).toBeGreaterThan(changes.indexOf("reboot c1"));
  });
});

test("a Talos that is too old for talosctl's image pull is upgraded without it", async () => {
  const sim = await smallCluster({ stack: { talosVersion: "v1.12.6" } });
  const spy = vi.spyOn(FakeTalos.prototype, "pullImage");
  onTestFinished(() => spy.mockRestore());
  spy.mockRejectedValue(new ClientError("unsupported", "unknown service machine.ImageService"));
  sim.stack.talosVersion = "v1.13.3";
  await converge(sim);
  expect(spy).toHaveBeenCalled();
});
