/**
 * A property test: any valid mixture of legacy keys and documents imports without differences.
 * IMPORT_COUNT sets the number of clusters, and IMPORT_SEED selects other ones.
 */
import * as fc from "fast-check";
import { test } from "vitest";
import { validateConfig } from "../../../../lib/config/machines/generate.ts";
import { parseConfig } from "../../../support/talosctl.ts";
import { doc, expectFaithfulImport, installer, nodeConfig } from "./helpers.ts";

/** A setting as legacy v1alpha1 keys and as documents. Deliberately not taken from lib/. */
interface Setting {
  /**
   * What talosctl generates for this setting: space-separated legacy keys for Talos v1.13, and a
   * regular expression of document kinds, without the `Config` suffix, for v1.14.
   */
  readonly generated: [keys: string, kinds: string];
  /** A user's change, as a legacy patch and as a document. */
  readonly edit?: [legacy: object, document: object];
  readonly controlPlaneOnly?: true;
}

const controlPlaneOnly = true;
const extraArgs = { v: "3" };
const image = "mirror.example/kubelet:v1.36.3-fat";
const podSubnets = ["10.42.0.0/16"];
const labels = { "example.com/zone": "on", empty: "" };

const settings: Record<string, Setting> = {
  install: {
    generated: ["machine.install", "UnattendedInstall"],
    edit: [
      { machine: { install: { wipe: true, diskSelector: { serial: "2239E6723512" } } } },
      doc("UnattendedInstallConfig", {
        installer: { image: installer() },
        provisioning: { wipe: true, diskSelector: { match: 'disk.model == "X"' } },
      }),
    ],
  },
  kubelet: {
    generated: ["machine.kubelet", "Kubelet"],
    edit: [
      { machine: { kubelet: { image, extraConfig: { maxPods: 200 } } } },
      doc("KubeletConfig", { image, config: { maxPods: 200 } }),
    ],
  },
  node: {
    generated: ["machine.nodeLabels", "KubeNode"],
    edit: [
      { machine: { nodeLabels: labels }, cluster: { allowSchedulingOnControlPlanes: true } },
      doc("KubeNodeConfig", { labels, taints: { $patch: "delete" } }),
    ],
  },
  kubePrism: {
    generated: ["machine.features.kubePrism", "KubePrism"],
    edit: [
      { machine: { features: { kubePrism: { enabled: false } } } },
      doc("KubePrismConfig", { $patch: "delete" }),
    ],
  },
  dns: {
    generated: ["machine.features.hostDNS", "Resolver"],
    edit: [
      { machine: { network: { nameservers: ["10.0.0.1"] } } },
      doc("ResolverConfig", { nameservers: [{ address: "10.0.0.1" }] }),
    ],
  },
  identity: { generated: ["cluster.id cluster.secret", "DiscoveryIdentity"] },
  discovery: {
    generated: ["cluster.discovery", "DiscoveryService"],
    edit: [
      { cluster: { discovery: { enabled: false } } },
      doc("DiscoveryServiceConfig", { name: "default", $patch: "delete" }),
    ],
  },
  cluster: { generated: ["cluster.clusterName cluster.controlPlane", "KubeCluster"] },
  serviceAccount: { generated: ["cluster.serviceAccount", "KubeServiceAccount"] },
  ca: { generated: ["cluster.ca", "KubeAPIServerCA"] },
  aggregator: { generated: ["cluster.aggregatorCA", "KubeAggregatorCA"] },
  encryption: { generated: ["cluster.secretboxEncryptionSecret", "KubeEtcdEncryption"] },
  network: {
    generated: ["cluster.network", "KubeNetwork|KubeFlannelCNI"],
    edit: [
      { cluster: { network: { podSubnets, cni: { name: "none" } } } },
      doc("KubeNetworkConfig", { podSubnets }),
    ],
  },
  apiServer: {
    generated: ["cluster.apiServer", "KubeAPIServer|KubeAdmissionControl|KubeAu.*"],
    edit: [
      { cluster: { apiServer: { extraArgs, admissionControl: { $patch: "delete" } } } },
      doc("KubeAdmissionControlConfig", {
        name: "PodSecurity",
        configuration: { exemptions: { namespaces: ["storage"] } },
      }),
    ],
    controlPlaneOnly,
  },
  controllerManager: { generated: ["cluster.controllerManager", "KubeControllerManager"] },
  scheduler: {
    generated: ["cluster.scheduler", "KubeScheduler"],
    edit: [{ cluster: { scheduler: { extraArgs } } }, doc("KubeSchedulerConfig", { extraArgs })],
    controlPlaneOnly,
  },
  proxy: {
    generated: ["cluster.proxy", "KubeProxy"],
    edit: [{ cluster: { proxy: { disabled: true } } }, doc("KubeProxyConfig", { enabled: false })],
    controlPlaneOnly,
  },
  coreDns: {
    generated: ["", "KubeCoreDNS"],
    edit: [
      { cluster: { coreDNS: { disabled: true } } },
      doc("KubeCoreDNSConfig", { enabled: false }),
    ],
    controlPlaneOnly,
  },
  storage: {
    generated: ["", "Volume|FilesystemTrim|SecurityProfile"],
    edit: [
      { debug: true, machine: { sysctls: { "vm.swappiness": "10" } } },
      doc("VolumeConfig", { name: "EPHEMERAL", provisioning: { maxSize: "50GiB" } }),
    ],
  },
  virtualIp: {
    generated: ["", ""],
    edit: [
      { machine: { network: { interfaces: [{ interface: "eth0", vip: { ip: "10.0.0.8" } }] } } },
      doc("Layer2VIPConfig", { name: "10.0.0.8", link: "eth0" }),
    ],
    controlPlaneOnly,
  },
};

const names = [...Object.keys(settings), "hostname"];
const clusters = fc.record({
  hostnames: fc.constantFrom(
    ["c1"],
    ["c1", "w2"],
    ["c1", "c2"],
    ["c1", "w2", "w3"],
    ["c1", "c2", "w3", "w4"],
  ),
  migrated: fc.subarray(names),
  edited: fc.subarray(names),
  // The settings for which nodes 2 and 4 are migrated or edited differently from the others.
  migratedDifferently: fc.subarray(names, { maxLength: 3 }),
  editedDifferently: fc.subarray(names, { maxLength: 3 }),
});

const toggle = (chosen: string[], toggled: string[]) =>
  new Set(names.filter((name) => chosen.includes(name) !== toggled.includes(name)));

const deleteKey = (path: string) =>
  path.split(".").reduceRight<object>((inner, key) => ({ [key]: inner }), { $patch: "delete" });

/** Migrates parts of a Talos v1.13 config by hand, as users do, to the documents of v1.14. */
async function mixedConfig(hostname: string, migrated: Set<string>, edited: Set<string>) {
  // Talos refuses the other combinations.
  if (migrated.has("cluster")) migrated.add("serviceAccount");
  if (migrated.has("identity")) migrated.add("discovery");

  const newest = parseConfig((await nodeConfig(hostname, "v1.14")).text) as { kind?: string }[];
  const patches = Object.entries(settings).flatMap(([name, setting]) => {
    const [keys, kinds] = setting.generated;
    const isEdited = edited.has(name) && (hostname.startsWith("c") || !setting.controlPlaneOnly);
    const [legacyEdit, documentEdit] = setting.edit ?? [];
    const edit = migrated.has(name) ? documentEdit : legacyEdit;
    const edits = isEdited && edit ? [edit] : [];
    if (!migrated.has(name)) return edits;
    const added = newest.filter(({ kind = "" }) => new RegExp(`^(${kinds})Config$`).test(kind));
    return [...keys.split(" ").filter(Boolean).map(deleteKey), ...added, ...edits];
  });
  if (!migrated.has("hostname"))
    patches.push(doc("HostnameConfig", { $patch: "delete" }), {
      machine: { network: { hostname } },
    });

  const config = await nodeConfig(hostname, "v1.13", ...patches);
  await validateConfig(config.text, "metal");
  return config;
}

const numRuns = Number(process.env.IMPORT_COUNT ?? 3);
const seed = Number(process.env.IMPORT_SEED ?? 1);

test("generated mixtures of legacy keys and documents import faithfully", {
  timeout: numRuns * 60_000,
}, async () => {
  const property = fc.asyncProperty(fc.noBias(clusters), async (cluster) => {
    const configs = cluster.hostnames.map((hostname) => {
      const differs = /[24]$/.test(hostname);
      return mixedConfig(
        hostname,
        toggle(cluster.migrated, differs ? cluster.migratedDifferently : []),
        toggle(cluster.edited, differs ? cluster.editedDifferently : []),
      );
    });
    await expectFaithfulImport({ configs: await Promise.all(configs) });
  });
  // Each run takes dozens of talosctl calls, which is too slow for shrinking.
  await fc.assert(property, { numRuns, seed, endOnFailure: true });
});
