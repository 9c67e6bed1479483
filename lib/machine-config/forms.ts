/**
 * Talos has two forms for many settings: a legacy key of the v1alpha1 document, and a document of
 * its own. A config may mix them, but each setting must use only one. A setting takes the form in
 * which a node's patches write it, and otherwise the default of the cluster's contract: the Talos
 * version that configs are generated for (`talosctl gen config --talos-version`).
 */

import { minorOf } from "../util/versions.ts";
import { deepMerge, valueAt } from "../util/yaml.ts";
import { documentId } from "./parse.ts";

/** How a setting is written: as a key of the v1alpha1 document, or as its own document. */
export type Form = "legacy" | "document";

/** A setting with two forms. Paths are dotted: `machine.kubelet` or `ResolverConfig.hostDNS`. */
export interface Setting {
  /** The paths that select the legacy form. Talos rejects them if the document also exists. */
  readonly legacy: readonly [string, ...string[]];
  /** The paths that select the document form. */
  readonly document: readonly [string, ...string[]];
  /** The keys and documents that talosctl generates. Defaults to each form's first path. */
  readonly generated?: Partial<Record<Form, readonly string[]>>;
  /** The first Talos version that has the document. Defaults to v1.14. */
  readonly since?: string;
  readonly controlPlaneOnly?: true;
}

const controlPlaneOnly = true;

/**
 * The settings that talosctl or phoebe generates. Others need no entry, because only patches
 * write them.
 *
 * @see `V1Alpha1ConflictValidate` in https://github.com/siderolabs/talos/tree/v1.14.1/pkg/machinery
 */
const table = {
  hostname: {
    legacy: ["machine.network.hostname", "machine.features.stableHostname"],
    document: ["HostnameConfig"],
    generated: { legacy: ["machine.features.stableHostname"] },
    since: "v1.12",
  },
  install: { legacy: ["machine.install"], document: ["UnattendedInstallConfig"] },
  kubelet: {
    legacy: ["machine.kubelet"],
    document: ["KubeletConfig", "KubeCredentialProviderConfig"],
  },
  node: {
    legacy: [
      "machine.nodeLabels",
      "machine.nodeAnnotations",
      "machine.nodeTaints",
      "machine.kubelet.nodeIP",
      "machine.kubelet.registerWithFQDN",
      "machine.kubelet.skipNodeRegistration",
      "cluster.allowSchedulingOnControlPlanes",
      "cluster.allowSchedulingOnMasters",
    ],
    document: ["KubeNodeConfig"],
  },
  kubePrism: { legacy: ["machine.features.kubePrism"], document: ["KubePrismConfig"] },
  hostDns: {
    legacy: [
      "machine.features.hostDNS",
      "machine.network.nameservers",
      "machine.network.searchDomains",
      "machine.network.disableSearchDomain",
    ],
    document: ["ResolverConfig.hostDNS"],
    generated: { document: ["ResolverConfig"] },
  },
  identity: {
    legacy: ["cluster.id", "cluster.secret"],
    document: ["DiscoveryIdentityConfig"],
    generated: { legacy: ["cluster.id", "cluster.secret"] },
  },
  discovery: {
    legacy: ["cluster.discovery"],
    document: ["DiscoveryServiceConfig"],
    generated: { document: ["DiscoveryServiceConfig default"] },
  },
  // The legacy service account takes its issuer from the legacy endpoint, which links these two.
  cluster: {
    legacy: ["cluster.clusterName", "cluster.controlPlane.endpoint", "cluster.serviceAccount"],
    document: ["KubeClusterConfig"],
    generated: { legacy: ["cluster.clusterName", "cluster.controlPlane"] },
  },
  serviceAccount: {
    legacy: ["cluster.serviceAccount"],
    document: ["KubeServiceAccountConfig", "KubeClusterConfig"],
    controlPlaneOnly,
  },
  network: {
    legacy: ["cluster.network"],
    document: ["KubeNetworkConfig", "KubeFlannelCNIConfig"],
    generated: { document: ["KubeNetworkConfig", "KubeFlannelCNIConfig"] },
  },
  ca: { legacy: ["cluster.ca"], document: ["KubeAPIServerCAConfig"] },
  aggregatorCa: {
    legacy: ["cluster.aggregatorCA"],
    document: ["KubeAggregatorCAConfig"],
    controlPlaneOnly,
  },
  encryption: {
    legacy: ["cluster.secretboxEncryptionSecret", "cluster.aescbcEncryptionSecret"],
    document: ["KubeEtcdEncryptionConfig"],
    generated: { legacy: ["cluster.secretboxEncryptionSecret", "cluster.aescbcEncryptionSecret"] },
    controlPlaneOnly,
  },
  apiServer: {
    legacy: ["cluster.apiServer", "cluster.controlPlane.localAPIServerPort"],
    document: ["KubeAPIServerConfig"],
    generated: {
      document: [
        "KubeAPIServerConfig",
        "KubeAdmissionControlConfig PodSecurity",
        "KubeAuditPolicyConfig",
        "KubeAuthenticationConfig",
        "KubeAuthorizerConfig node",
        "KubeAuthorizerConfig rbac",
      ],
    },
    controlPlaneOnly,
  },
  controllerManager: {
    legacy: ["cluster.controllerManager", "machine.controlPlane.controllerManager"],
    document: ["KubeControllerManagerConfig"],
    controlPlaneOnly,
  },
  scheduler: {
    legacy: ["cluster.scheduler", "machine.controlPlane.scheduler"],
    document: ["KubeSchedulerConfig"],
    controlPlaneOnly,
  },
  proxy: { legacy: ["cluster.proxy"], document: ["KubeProxyConfig"], controlPlaneOnly },
  coreDns: { legacy: ["cluster.coreDNS"], document: ["KubeCoreDNSConfig"], controlPlaneOnly },
} satisfies Record<string, Setting>;

/** The name of a setting that has two forms, such as `kubelet`. */
export type SettingName = keyof typeof table;

/** The paths of both forms, by setting. */
export const settingPaths: Readonly<Record<SettingName, Setting>> = table;

/** The names of all settings that have two forms. */
export const settingNames = Object.keys(table) as SettingName[];

/** The form of each setting for which one was chosen. */
export type Forms = Readonly<Partial<Record<SettingName, Form>>>;

/** For each form, a contract for which talosctl generates the defaults in that form. */
export const contractWithForm = { legacy: "v1.13", document: "v1.14" } as const;

/** Returns the first Talos minor version that has a setting's document. */
export const documentSince = (name: SettingName) => settingPaths[name].since ?? "v1.14";

/** Returns the form that talosctl generates for a contract or Talos version. */
export const defaultForm = (name: SettingName, version: string): Form =>
  minorOf(version) < minorOf(documentSince(name)) ? "legacy" : "document";

/** Lists the settings of a node role whose chosen form differs from the contract's default. */
export const settingsInNonDefaultForm = (forms: Forms, contract: string, role: string) =>
  settingNames.filter(
    (name) =>
      forms[name] !== undefined &&
      forms[name] !== defaultForm(name, contract) &&
      (role === "controlplane" || !settingPaths[name].controlPlaneOnly),
  );

/** Returns the keys, or the documents as `kind` or `kind name`, that talosctl generates. */
export const generatedPaths = (name: SettingName, form: Form) =>
  settingPaths[name].generated?.[form] ?? [settingPaths[name][form][0]];

/** Whether a dotted path is part of a setting, in either form. */
export function isPartOf(name: SettingName, path: string): boolean {
  return (["legacy", "document"] as const)
    .flatMap((form) => [...settingPaths[name][form], ...generatedPaths(name, form)])
    .some((part) => path === part || path.startsWith(`${part}.`) || path.startsWith(`${part} `));
}

/** Returns the value at a dotted path, if that path is in this document. */
export function valueInDocument(document: unknown, path: string): unknown {
  const kind = valueAt(document, "kind");
  return valueAt(typeof kind === "string" ? { [kind]: document } : document, ...path.split("."));
}

/** Builds a patch document that sets a dotted path, whose first part may be `kind name`. */
export function documentWith(path: string, value: unknown): object {
  const [first = "", ...keys] = path.split(".");
  const content = keys.reduceRight((inner, key) => ({ [key]: inner }), value);
  if (!/^[A-Z]/.test(first)) return { [first]: content };
  const [kind, name] = first.split(" ");
  return { apiVersion: "v1alpha1", kind, ...(name && { name }), ...(content as object) };
}

/** Merges documents with the same kind and name, which a patch may contain only once. */
export function mergeDocuments(documents: readonly object[]): object[] {
  return [...Map.groupBy(documents, documentId).values()].map((group) =>
    group.reduce(deepMerge, {}),
  );
}

/** The value with which a patch deletes a key or a document. */
export const deletion = { $patch: "delete" } as const;

/** A place where a document writes or deletes a setting. */
export interface Usage {
  readonly name: SettingName;
  readonly form: Form;
  readonly path: string;
  readonly value: unknown;
  readonly isDeletion: boolean;
}

const selectors = settingNames.flatMap((name) =>
  (["legacy", "document"] as const).flatMap((form) =>
    settingPaths[name][form].map((path) => ({ name, form, path })),
  ),
);

/** Lists the settings that documents use. A key without a value counts: it selects the form. */
export function settingUsagesIn(documents: Iterable<unknown>): Usage[] {
  return [...documents].flatMap((document) =>
    selectors.flatMap((selector) => {
      const value = valueInDocument(document, selector.path);
      // Talos accepts these legacy keys together with the document if they are false.
      const isOff = value === false && /stableHostname|disableSearchDomain/.test(selector.path);
      if (value === undefined || isOff) return [];
      return { ...selector, value, isDeletion: valueAt(value, "$patch") === "delete" };
    }),
  );
}

/** Returns the form in which each setting is written last. */
export function formsOf(usages: readonly Usage[]): Forms {
  const forms: Forms = Object.fromEntries(
    usages.filter(({ isDeletion }) => !isDeletion).map(({ name, form }) => [name, form]),
  );
  // `cluster.discovery` works only with the legacy `cluster.id` and `cluster.secret`.
  return forms.discovery === "legacy" ? { identity: "legacy", ...forms } : forms;
}
