/** The apps that an import declares, and what it leaves to the user. */

import { readFileSync } from "node:fs";
import { gzipSync } from "node:zlib";
import { expect, test } from "vitest";
import { parse } from "yaml";
import { type ClusterReader, readCluster } from "../../../../cli/import/cluster.ts";
import { readApps } from "../../../../lib/config/apps/read.ts";
import { documentsIn } from "../../../../lib/machine-config/parse.ts";
import { importApps } from "../../../../lib/setup/import/apps.ts";
import { project } from "../../../support/project.ts";
import { cniPlugin, manifest } from "../../releases/rebuild/fixtures.ts";

/**
 * Declares the apps of a cluster whose only Helm release says that it is `net/network`. Only `net`
 * and `kube-system` have a pod in the host's network.
 */
async function importRunning(
  chart: string,
  config: object,
  { manager = "helm", storedIn = "net", machineConfig = "" } = {},
) {
  const content = {
    namespace: "net",
    chart: { metadata: { name: chart, version: "1.16.4" } },
    manifest: chart === "coredns" ? "" : manifest(cniPlugin("agent")),
    config,
  };
  const secret = {
    metadata: { namespace: storedIn, labels: { name: "network" }, managedFields: [{ manager }] },
    data: { release: btoa(gzipSync(JSON.stringify(content)).toString("base64")) },
  };
  const node = { source: "c1", hostname: "c1", text: "machine: { type: controlplane }" };
  const pod = (namespace: string) => ({ metadata: { namespace } });
  const lists: Record<string, object[]> = {
    "/api/v1/pods": [pod("net"), pod("tenant")],
    "/api/v1/pods?fieldSelector=spec.hostNetwork%3Dtrue": [pod("net"), pod("kube-system")],
    "/api/v1/secrets": [secret],
    [`/api/v1/namespaces/${storedIn}/secrets`]: [secret],
  };
  const reader: ClusterReader = {
    readNode: async (address) => ({ ...node, address, hasStagedConfig: false }),
    etcdMembers: async () => [],
    discoveredMembers: async () => [],
    kubernetes: () => ({
      find: async () => undefined,
      get: async <T>(path: string) =>
        ({ items: lists[path.replace(/\?labelSelector.*/, "")] ?? [] }) as T,
    }),
  };
  const found = await readCluster(reader, ["10.0.0.1"]);
  const { files } = importApps(project(), "home", {
    ...found,
    config: documentsIn(machineConfig),
    secrets: ["planted"],
  });
  const root = project({
    "apps/kube-system/cilium/release.yaml": undefined,
    "apps/.keep": "",
    ...Object.fromEntries(files),
  });
  return { ...readApps(root, "apps"), text: files.join() };
}

test("a running Cilium is declared with its own version and values", async () => {
  const values = {
    routingMode: "native",
    bpf: { masquerade: true },
    mode: "on",
    devices: ["eth0"],
  };
  const { releases } = await importRunning("cilium", values);
  expect(releases).toMatchObject([
    { namespace: "net", name: "network", version: "1.16.4", lifecycle: "bootstrap", cni: true },
  ]);
  expect(releases[0]?.values).toEqual(values);
});

test("secret values are not written, and become the release's todo", async () => {
  const key = btoa("-----BEGIN EC PRIVATE KEY-----\nabc");
  const { text, warnings } = await importRunning("cilium", {
    tls: { ca: { key } },
    args: ["-a=planted"],
  });
  expect(text).not.toMatch(/LS0t|planted/);
  expect(warnings).toEqual([expect.stringContaining("not in values.yaml: tls.ca.key, args.0.")]);
});

test("a CNI with an unknown name is found, and needs its repository", async () => {
  expect((await importRunning("mesh", {})).warnings).toEqual([
    expect.stringContaining("Add the chart's repository"),
  ]);
});

test("a CNI that Flux manages is not copied", async () => {
  expect((await importRunning("cilium", {}, { manager: "helm-controller" })).text).toBe("");
});

test.each(["cilium", "mesh"])(
  "a tenant's release of the chart %s is not the CNI",
  async (chart) => {
    expect((await importRunning(chart, { image: "evil" }, { storedIn: "tenant" })).text).toBe("");
  },
);

const talosDns = (disabled: boolean) =>
  `{ version: v1alpha1, cluster: { coreDNS: { disabled: ${disabled} } } }`;
const clusterDns = { storedIn: "kube-system", machineConfig: talosDns(true) };

test("a running CoreDNS is declared with its own version and values", async () => {
  const values = parse(readFileSync("apps/kube-system/coredns/values.yaml", "utf8"));
  const { releases, warnings } = await importRunning("coredns", values, clusterDns);
  expect(releases).toMatchObject([
    { chart: "coredns", version: "1.16.4", lifecycle: "bootstrap", cni: false, values },
  ]);
  expect(warnings).toEqual([]);
});

test.each([
  ["Flux manages", {}, { manager: "helm-controller" }],
  ["is stored outside kube-system", {}, { storedIn: "net" }],
  ["is not the cluster's DNS", { isClusterService: false }, {}],
  ["runs beside that of Talos", {}, { machineConfig: talosDns(false) }],
])("a CoreDNS that %s is not copied", async (_, values, options) => {
  expect((await importRunning("coredns", values, { ...clusterDns, ...options })).text).toBe("");
});

test.each(["secret zone.key. canary", "credentials root canary", "aws_access_key id canary"])(
  "the Corefile line %j is not written",
  async (line) => {
    const servers = [{ plugins: [{ configBlock: `fallthrough\n${line}` }] }];
    const { text, warnings } = await importRunning("coredns", { servers }, clusterDns);
    expect(text).not.toContain("canary");
    expect(warnings.join()).toContain("servers.0.plugins.0.configBlock");
  },
);
