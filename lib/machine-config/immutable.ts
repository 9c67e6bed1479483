/** Settings that Talos lets you change, but whose change breaks a running cluster. */

import { isDeepStrictEqual } from "node:util";
import { normalizeAddress } from "../util/address.ts";
import { docLink } from "../util/paths.ts";
import { stringsIn, valueAt } from "../util/yaml.ts";
import { type Documents, documentsIn, settingAt } from "./parse.ts";

interface ImmutableSetting {
  /** Its path in the v1alpha1 document, and in the document that replaces that. */
  readonly paths: readonly string[];
  readonly reason: string;
  /** Messages must not show the value. */
  readonly secret?: true;
  /** Setting or unsetting it is also a change. */
  readonly optional?: true;
  /** It may differ between the nodes of a cluster. */
  readonly perNode?: true;
  /** Its key in the secrets bundle, if the user may change it by naming that key. */
  readonly rotatable?: string;
}

/** The refusal of a role change, with the steps to take instead. */
export const roleChangeRefusal =
  "a node's role cannot change. Remove its entry from the stack file, run pulumi up and " +
  "phoebe remove-node <hostname> --reset, and then add it again";

const secretsHint = "Check that phoebe:secrets names this cluster's secrets";

const nodeMaskFlag = (flag: string): ImmutableSetting => ({
  paths: [
    `cluster.controllerManager.extraArgs.${flag}`,
    `KubeControllerManagerConfig.extraArgs.${flag}`,
  ],
  reason: `${flag} cannot change, because the nodes' pod CIDRs are already allocated`,
  optional: true,
});

const certificateAuthority = (name: string, ...paths: string[]): ImmutableSetting => ({
  paths,
  reason:
    `the ${name} CA differs from the running one. ${secretsHint}. ` +
    `To rotate it, see ${docLink("guides/rotate-credentials.md")}`,
  secret: true,
});

const rotationHint = (key: string) =>
  `${secretsHint}. To change it on purpose, set PHOEBE_ROTATE_SECRETS=${key}: ` +
  `see ${docLink("guides/rotate-credentials.md#rotate-a-token-or-the-cluster-secret")}`;

const sharedSecret = (key: string, ...paths: string[]): ImmutableSetting => ({
  paths,
  reason: `the secret ${key} differs from the running one. ${rotationHint(key)}`,
  secret: true,
  rotatable: key,
});

const volumeEncryption = (label: string): ImmutableSetting => ({
  paths: [
    `machine.systemDiskEncryption.${label.toLowerCase()}.provider`,
    `VolumeConfig ${label}.encryption.provider`,
  ],
  reason:
    `the encryption of ${label} cannot change, because Talos could not mount the existing ` +
    "partition. Remove the node and add it again",
  optional: true,
  perNode: true,
});

const immutableSettings: readonly ImmutableSetting[] = [
  { paths: ["machine.type"], reason: roleChangeRefusal, perNode: true },
  {
    paths: ["machine.network.hostname", "HostnameConfig.hostname"],
    reason: "the hostname cannot change, because it identifies the node in Kubernetes and etcd",
    perNode: true,
  },
  {
    paths: ["cluster.network.podSubnets", "KubeNetworkConfig.podSubnets"],
    reason: "the pod subnets cannot change, because the nodes' pod CIDRs are allocated from them",
  },
  {
    paths: ["cluster.network.serviceSubnets", "KubeNetworkConfig.serviceSubnets"],
    reason: "the Service subnets cannot change, because pods reach the API at an address in them",
  },
  {
    paths: ["cluster.network.dnsDomain", "KubeNetworkConfig.dnsDomain"],
    reason: "the DNS domain cannot change, because running pods could no longer resolve Services",
  },
  nodeMaskFlag("node-cidr-mask-size"),
  nodeMaskFlag("node-cidr-mask-size-ipv4"),
  nodeMaskFlag("node-cidr-mask-size-ipv6"),
  {
    paths: ["cluster.apiServer.extraArgs.etcd-prefix", "KubeAPIServerConfig.extraArgs.etcd-prefix"],
    reason: "etcd-prefix cannot change, because Kubernetes would find none of its objects",
    optional: true,
  },
  {
    paths: ["cluster.id", "DiscoveryIdentityConfig.clusterID"],
    reason: `the cluster ID cannot change, because node discovery uses it. ${secretsHint}`,
  },
  sharedSecret("cluster.secret", "cluster.secret", "DiscoveryIdentityConfig.clusterSecret"),
  sharedSecret("secrets.bootstraptoken", "cluster.token"),
  sharedSecret("trustdinfo.token", "machine.token"),
  certificateAuthority("Talos API", "machine.ca.crt"),
  certificateAuthority("Kubernetes", "cluster.ca.crt", "KubeAPIServerCAConfig.issuingCA.cert"),
  certificateAuthority(
    "aggregator",
    "cluster.aggregatorCA.crt",
    "KubeAggregatorCAConfig.issuingCA.cert",
  ),
  certificateAuthority("etcd", "cluster.etcd.ca.crt"),
  {
    paths: ["cluster.serviceAccount.key", "KubeServiceAccountConfig.issuer.privateKey"],
    reason: `the service account key cannot change: it signed every pod's token. ${secretsHint}`,
    secret: true,
  },
  volumeEncryption("STATE"),
  volumeEncryption("EPHEMERAL"),
];

const aescbcKey = "secrets.aescbcencryptionsecret";

/** The keys of the secrets bundle that `PHOEBE_ROTATE_SECRETS` may name. */
export const rotatableSecrets: readonly string[] = [
  ...immutableSettings.flatMap(({ rotatable }) => rotatable ?? []),
  aescbcKey,
];

interface ComparisonOptions {
  /** Names the patch that contains a value, for the messages. */
  readonly fileWith?: (value: string) => string | undefined;
  /** Those of {@link rotatableSecrets} that may differ. */
  readonly rotateSecrets?: readonly string[];
}

/** Returns one refusal for each immutable setting in which two machine configs differ. */
export function findImmutableChanges(
  active: string,
  declared: string,
  { fileWith, rotateSecrets = [] }: ComparisonOptions = {},
): string[] {
  const [before, after] = [documentsIn(active), documentsIn(declared)];
  const changed = immutableSettings
    .filter(({ rotatable }) => !rotatable || !rotateSecrets.includes(rotatable))
    .filter((setting) => differsIn(setting, before, after));
  const refusals = changed.map(({ paths, reason, secret }) => {
    if (secret) return reason;

    const [from, to] = [settingAt(before, paths), settingAt(after, paths)];
    const file = fileWith?.(formatValue([to].flat()[0]));
    const source = file ? ` in ${file}` : "";
    return `${reason}. It is ${formatValue(from)}, and ${formatValue(to)} is declared${source}`;
  });
  const keyRefusals = [
    ...checkEncryptionKey(before, declared),
    ...(rotateSecrets.includes(aescbcKey) ? [] : checkAescbcKey(before, declared)),
  ];
  // Where the AES-CBC key is also the primary one, consent would not help.
  return [...refusals, ...keyRefusals.slice(0, 1), ...checkIssuer(before, after)];
}

/**
 * Returns the paths of the cluster-wide immutable settings in which the configs of two control
 * plane nodes differ. The paths are those in `config`.
 */
export function findClusterMismatches(reference: string, config: string): string[] {
  const [expected, actual] = [documentsIn(reference), documentsIn(config)];
  return immutableSettings
    .filter((setting) => !setting.perNode && differsIn(setting, expected, actual))
    .map(({ paths }) => paths.find((path) => settingAt(actual, [path])) ?? (paths[0] as string));
}

function differsIn({ paths, secret, optional }: ImmutableSetting, a: Documents, b: Documents) {
  const [first, second] = [settingAt(a, paths), settingAt(b, paths)];
  if (!optional && (first === undefined || second === undefined)) return false;
  if (secret) return toPem(first) !== toPem(second);
  return !isDeepStrictEqual(normalizeSubnets(first), normalizeSubnets(second));
}

const formatValue = (value: unknown = "none") => [value].flat().join(", ");

/** Normalizes a list of subnets, so that two spellings of an IPv6 subnet compare as equal. */
function normalizeSubnets(value: unknown): unknown {
  if (!Array.isArray(value)) return value;
  return value.map((subnet) => String(subnet).replace(/^[^/]+/, normalizeAddress));
}

/** Refuses a config that drops the key which encrypts Secrets in etcd. It may become secondary. */
function checkEncryptionKey(before: Documents, declared: string): string[] {
  const paths = [
    "cluster.secretboxEncryptionSecret",
    "cluster.aescbcEncryptionSecret",
    "KubeEtcdEncryptionConfig.config",
  ];
  const primaryKey = paths
    .flatMap((path) => stringsIn(settingAt(before, [path])))
    .find((text) => /^[\w+/]{43}=$/.test(text)); // 32 bytes in base64
  if (!primaryKey || declared.includes(primaryKey) || !/secretbox|aescbc/.test(declared)) return [];
  return [
    "Secrets are encrypted with a key that is no longer declared, and would become unreadable. " +
      `To rotate it, see ${docLink("guides/rotate-credentials.md#rotate-the-etcd-encryption-key")}`,
  ];
}

/**
 * Refuses a config that drops the AES-CBC key of a cluster from before Talos 1.3. Once it has a
 * secretbox key too, each Secret keeps its old encryption until it is written again.
 */
function checkAescbcKey(before: Documents, declared: string): string[] {
  const listAt = (value: unknown, ...path: string[]) => [valueAt(value, ...path) ?? []].flat();
  const inDocument = listAt(before.get("KubeEtcdEncryptionConfig"), "config", "resources")
    .flatMap((resource) => listAt(resource, "providers"))
    .flatMap((provider) => listAt(provider, "aescbc", "keys"))
    .map((key) => valueAt(key, "secret"));
  const keys = stringsIn([settingAt(before, ["cluster.aescbcEncryptionSecret"]), inDocument]);
  if (keys.every((key) => declared.includes(key))) return [];
  return [
    "older Secrets may be encrypted with an AES-CBC key that is no longer declared. " +
      rotationHint(aescbcKey),
  ];
}

/**
 * Refuses a config that no longer accepts the current issuer of service account tokens. The issuer
 * defaults to the cluster's endpoint, so changing the endpoint also changes the issuer.
 */
function checkIssuer(before: Documents, after: Documents): string[] {
  if (settingAt(after, ["machine.type"]) === "worker") return [];
  const [issuer] = issuersIn(before);
  const accepted = issuersIn(after);
  if (!issuer || accepted.length === 0 || accepted.includes(issuer)) return [];

  const patch = after.has("KubeServiceAccountConfig")
    ? "{apiVersion: v1alpha1, kind: KubeServiceAccountConfig, " +
      `accepted: {issuers: ["${issuer}"], audiences: ["${issuer}"]}}`
    : "cluster: {apiServer: {extraArgs: " +
      `{service-account-issuer: "${issuer}", api-audiences: "${issuer}"}}}`;
  return [
    `the tokens of all pods were issued by ${issuer}, and would be rejected. ` +
      `Add this patch for the control plane: ${patch}`,
  ];
}

/** Returns the issuer of new tokens, followed by the other accepted issuers. */
function issuersIn(documents: Documents): string[] {
  const current = settingAt(documents, [
    "cluster.apiServer.extraArgs.service-account-issuer",
    "KubeServiceAccountConfig.issuer.issuerURL",
    "cluster.controlPlane.endpoint",
  ]);
  return stringsIn([current, settingAt(documents, ["KubeServiceAccountConfig.accepted.issuers"])]);
}

/** Returns PEM text. v1alpha1 keys hold it in base64, and the newer documents as plain text. */
function toPem(value: unknown): string {
  const decoded = Buffer.from(String(value), "base64").toString("utf8");
  return (decoded.startsWith("-----BEGIN") ? decoded : String(value)).trim();
}
