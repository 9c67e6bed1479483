/** The apps that an import declares, and what it leaves to the user. */
import { basename } from "node:path";
import { gzipSync } from "node:zlib";
import { expect, test } from "vitest";
import { type ClusterReader, readCluster } from "../../../../cli/import/cluster.ts";
import { readApps } from "../../../../lib/config/apps/read.ts";
import { importApps } from "../../../../lib/setup/import/apps.ts";
import { git, project } from "../../../project.ts";
import { cniPlugin, manifest } from "../../releases/rebuild/fixtures.ts";
import { nodeConfig, readImported } from "../../setup/import/helpers.ts";
import { cliProject } from "../phoebe.ts";

const helmRelease = (name: string, values = "{}", version = "1.0.0") => `
apiVersion: source.toolkit.fluxcd.io/v1
kind: OCIRepository
metadata: { name: ${name}, namespace: kube-system }
spec: { url: "oci://registry.example/${name}", ref: { tag: ${version} } }
---
apiVersion: helm.toolkit.fluxcd.io/v2
kind: HelmRelease
metadata: { name: ${name}, namespace: kube-system }
spec: { chartRef: { kind: OCIRepository, name: ${name} }, values: ${values} }
`;

/** Imports one node in a repository with some files. Helm is not installed. */
async function importIn(files: Record<string, string>, cluster: object) {
  const { text } = await nodeConfig("c1", "v1.13", { cluster });
  const { root, run } = cliProject({ "Pulumi.home.yaml": undefined, "c1.yaml": text, ...files });
  git(root, "init", "--quiet");
  const { stdout, stderr, exitCode } = await run("import", "c1.yaml", "--address", "c1=10.0.0.11");
  expect(exitCode, stderr).toBe(0);
  return { stdout, stack: await readImported(root) };
}

const noCni = { network: { cni: { name: "none" } } };

test("add-ons that Talos deploys get no release, and the output ends with what is left", async () => {
  const names = ["cilium", "coredns", "flux-operator"];
  const files = Object.fromEntries(names.map((name) => [`flux/${name}.yaml`, helmRelease(name)]));
  const { stdout, stack } = await importIn(files, {});

  expect(stack.releases).toMatchObject([{ name: "flux-operator", after: [] }]);
  expect(stdout).toContain("kube-system/cilium: is left out, because Talos deploys this add-on");
  expect(stdout).toMatch(
    /^Rebuild check: unchecked.*^Left to do:.*Back it up.*nothing to sync.*1 chart: could not be checked/ms,
  );
});

test("if Talos deploys everything that was found, no apps folder is mentioned", async () => {
  const { stdout } = await importIn({ "flux/cilium.yaml": helmRelease("cilium") }, {});
  expect(stdout).toContain("After a rebuild, install your apps yourself");
  expect(stdout).not.toContain("apps/ folder");
});

test.each(["flux/plex.yaml", ".flux/cilium.yaml"])(
  "a stack that does not use %s says why it manages only the nodes",
  async (path) => {
    const { stdout } = await importIn({ [path]: helmRelease(basename(path, ".yaml")) }, noCni);
    expect(stdout).toContain("Rebuild check: nodes only");
    expect(stdout).toContain(`- Flux's files: are not used (${path}, for example), because `);
  },
);

test("apps that validate would reject are written, but not used", async () => {
  const files = { "flux/cilium.yaml": helmRelease("cilium", "{ kubeProxyReplacement: true }") };
  const { stdout, stack } = await importIn(files, noCni);
  expect(stack.releases).toEqual([]);
  expect(stdout).toMatch(/- stacks\/home\/apps: is not used yet.*Talos deploys kube-proxy/s);
});

test("a repository with Applications is pointed to the guide for Argo CD", async () => {
  const files = { "argo/root.yaml": "apiVersion: argoproj.io/v1alpha1\nkind: Application\n" };
  const { stdout } = await importIn(files, noCni);
  expect(stdout).toMatch(/nodes only.*install the CNI.*- Argo CD: .*guides\/use-argo-cd.md/s);
});

/**
 * Declares the CNI of a cluster whose only Helm release says that it is `net/network`. Only `net`
 * has a pod in the host's network.
 */
async function importRunning(
  chart: string,
  config: object,
  { manager = "helm", storedIn = "net" } = {},
) {
  const content = {
    namespace: "net",
    chart: { metadata: { name: chart, version: "1.16.4" } },
    manifest: manifest(cniPlugin("agent")),
    config,
  };
  const secret = {
    metadata: { labels: { name: "network" }, managedFields: [{ manager }] },
    data: { release: btoa(gzipSync(JSON.stringify(content)).toString("base64")) },
  };
  const node = { source: "c1", hostname: "c1", text: "machine: { type: controlplane }" };
  const pod = (namespace: string) => ({ metadata: { namespace } });
  const lists: Record<string, object[]> = {
    "/api/v1/pods": [pod("net"), pod("tenant")],
    "/api/v1/pods?fieldSelector=spec.hostNetwork%3Dtrue": [pod("net")],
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
  const { cni } = await readCluster(reader, ["10.0.0.1"]);
  const { files } = importApps(project(), "home", { config: new Map(), cni, secrets: ["planted"] });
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
