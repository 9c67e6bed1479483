/** A dual-stack cluster that is reachable only through a SOCKS proxy. */
import { readdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { parse, stringify } from "yaml";
import { startSocksProxy } from "../support/proxies.ts";
import { overlappingDowntimes } from "./assertions.ts";
import { Lab, nodes, step, toLoopback } from "./lab.ts";
import { SimulatedStorage } from "./storage.ts";

const rebuildMs = 4000;
const labNodes = nodes("far", "10.200.0", { controlPlane: 1, workers: 2 });

/**
 * Multicast addresses that are reserved for documentation (RFC 6676). The kernel refuses TCP
 * connections to them, so a client that bypasses the proxy fails without sending a packet.
 */
const addresses = ["ff0e::db8:0:11", "ff0e::db8:0:12", "233.252.0.13"];
const remoteNodes = labNodes.map((node, index) => ({
  ...node,
  address: addresses[index] as string,
  maintenanceAddress: `233.252.0.${101 + index}`,
}));

function networkPatch(address: string): string {
  const cidr = `${address}/${address.includes(":") ? 64 : 24}`;
  return stringify({
    machine: {
      certSANs: [address],
      network: { interfaces: [{ interface: "eth0", addresses: [cidr] }] },
    },
    cluster: {
      apiServer: { certSANs: [address] },
      network: {
        podSubnets: ["fd00:1::/56", "10.244.0.0/16"],
        serviceSubnets: ["fd00:2::/112", "10.96.0.0/12"],
      },
    },
  });
}

/**
 * Maps an address that the proxy is asked for to a lab machine's loopback address. A machine
 * answers at its DHCP address until it has a config, and then only at its static one.
 */
async function route(lab: Lab, host: string): Promise<string | undefined> {
  const machine = (await lab.machines()).find(({ name, configured }) => {
    const node = remoteNodes.find(({ hostname }) => hostname === name);
    return host === (configured ? node?.address : node?.maintenanceAddress);
  });
  return machine?.address;
}

/** Runs `pulumi up` through the proxy, with node addresses that only the proxy can reach. */
function upThrough(proxy: string, lab: Lab) {
  const stack = parse(lab.read("Pulumi.lab.yaml"));
  stack.config["phoebe:nodes"] = remoteNodes;
  stack.config["phoebe:endpoint"] = `https://[${addresses[0]}]:6443`;
  writeFileSync(join(lab.folder, "Pulumi.lab.yaml"), stringify(stack));
  return lab.up({
    HTTPS_PROXY: proxy,
    https_proxy: proxy,
    NO_PROXY: "",
    no_proxy: "",
    NODE_OPTIONS: `--import=${new URL("record-connections.ts", import.meta.url)}`,
    CONNECTION_LOG: join(lab.folder, "connections.log"),
  });
}

test("a cluster is installed and upgraded through a SOCKS proxy", async () => {
  const files = Object.fromEntries(
    remoteNodes.map(({ hostname, address }) => [
      `patches/nodes/${hostname}/network.yaml`,
      networkPatch(address),
    ]),
  );
  const settings = {
    endpoint: "https://10.200.0.11:6443",
    nodes: labNodes,
    kubernetesVersion: "v1.36.3",
    nodeTimeout: 180,
    storageTimeout: 360, // Storage is checked every 6 seconds instead of every 60.
  };
  const lab = await Lab.start("proxy", settings, { files });
  const proxy = await startSocksProxy((host) => route(lab, host));

  await step("install at DHCP addresses", () => upThrough(proxy, lab));

  // The test's own clients connect directly.
  await lab.writeCredentials();
  const direct = toLoopback("10.200.0.11");
  const kubeconfig = lab.read("kubeconfig.lab").replace(`[${addresses[0]}]`, direct);
  writeFileSync(join(lab.folder, "kubeconfig.lab"), kubeconfig);
  expect(await lab.kubectl("get", "service", "kubernetes")).toContain("fd00:2::1");
  await new SimulatedStorage(lab, direct, rebuildMs).install("Longhorn");

  await lab.configure({ talosVersion: "v1.14.2", kubernetesVersion: "v1.37.3" });
  await step("upgrade Talos and Kubernetes", () => upThrough(proxy, lab));

  const machines = await lab.machines();
  expect(machines.map(({ talosVersion }) => talosVersion)).toEqual(Array(3).fill("v1.14.2"));
  expect(await lab.kubectl("get", "--raw=/version")).toContain("v1.37.3");
  expect(overlappingDowntimes(machines, rebuildMs)).toEqual([]);
  expect(Object.values(await lab.nodeStatuses())).toEqual(Array(3).fill("Ready"));
  expect(readdirSync(join(lab.folder, "backups")).join()).toContain("before-talos-v1.14.2");

  const dialed = new Set(lab.read("connections.log").trim().split("\n"));
  // A DHCP address appears only if its machine got its config between two calls.
  for (const node of remoteNodes) dialed.delete(`talosctl ${node.maintenanceAddress}`);
  // 127.0.0.1 has the proxy, Pulumi's engine and the lab's Image Factory.
  expect(dialed).toEqual(
    new Set(["socket 127.0.0.1", ...addresses.map((address) => `talosctl ${address}`)]),
  );
});
