import { expect, test } from "vitest";
import { parseCluster } from "../../../lib/config/cluster.ts";
import { nodeVersionWarnings } from "../../../lib/config/node-versions.ts";

const clusterWithNodeVersion = (talosVersion: string, overrides = {}) =>
  parseCluster({
    clusterName: "home",
    endpoint: "https://192.0.2.1:6443",
    talosVersion: "v1.14.1",
    // The Talos version that machine configs are generated for.
    talosContract: "v1.13",
    kubernetesVersion: "v1.36.3",
    nodes: [
      {
        hostname: "c1",
        role: "controlplane",
        address: "192.0.2.1",
        installDisk: "/dev/sda",
        talosVersion,
      },
    ],
    ...overrides,
  });

test.each([
  ["v1.16.0", {}, "more than one minor version away from v1.14.1"],
  ["v1.13.3", { talosContract: "v1.14" }, "older than talosContract"],
  ["v1.13.3", { kubernetesVersion: "v1.37.3" }, "supports Kubernetes 1.31 to 1.36"],
])("a node's version %s is refused with %o", (version, overrides, reason) => {
  expect(() => clusterWithNodeVersion(version, overrides)).toThrow(reason);
});

test("a node's talosVersion causes a warning if it is older than the stack's", () => {
  expect(nodeVersionWarnings(clusterWithNodeVersion("v1.14.2"))).toEqual([]);
  expect(nodeVersionWarnings(clusterWithNodeVersion("v1.14.0"))).toEqual([
    { path: "nodes[0].talosVersion", detail: expect.stringContaining("holds this node back") },
  ]);
});
