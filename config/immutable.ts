/**
 * What a running cluster cannot change, although Talos takes any change of it without a word. Some of it was decided
 * when the cluster was made, some follows from something else.
 */
import { isDeepStrictEqual } from "node:util";
import { documentsIn } from "./machine-config.ts";
import type { Role } from "./schema.ts";
import { textsIn, valueAt as valueIn } from "./yaml.ts";

interface Setting {
  /** Where it stands in a machine config: up to contract v1.13, and from v1.14 on. */
  readonly at: readonly string[];
  readonly why: string;
  /** Its value is not shown. */
  readonly secret?: true;
  /** To have none is a value, too. */
  readonly orNone?: true;
}

const volumes = ["STATE", "EPHEMERAL"].map(
  (label): Setting => ({
    at: [
      `machine.systemDiskEncryption.${label.toLowerCase()}.provider`,
      `VolumeConfig ${label}.encryption.provider`,
    ],
    why: `the partition ${label} is encrypted, or not, when it is made, and Talos would not start with another. Remove the node, and add it again`,
    orNone: true,
  }),
);

export const keepsRole =
  "a node keeps its role. To give it another one, take its entry out of the stack file, run pulumi up, then phoebe remove-node <hostname> --reset, and " +
  "add it again";

const settings: readonly Setting[] = [
  { at: ["machine.type"], why: keepsRole },
  {
    at: ["machine.network.hostname", "HostnameConfig.hostname"],
    why: "a node keeps its name: Kubernetes and etcd know it by that",
  },
  {
    at: ["cluster.network.podSubnets", "KubeNetworkConfig.podSubnets"],
    why: "pods keep their subnet: each node has a part of it, and with another one no pod could be made",
  },
  {
    at: ["cluster.network.serviceSubnets", "KubeNetworkConfig.serviceSubnets"],
    why: "Services keep their subnet: the Service kubernetes has an address of it, at which pods reach the API",
  },
  {
    at: ["cluster.network.dnsDomain", "KubeNetworkConfig.dnsDomain"],
    why: "Services keep their domain: what runs would no longer find them",
  },
  ...["node-cidr-mask-size", "node-cidr-mask-size-ipv4", "node-cidr-mask-size-ipv6"].map(
    (flag): Setting => {
      const of = `extraArgs.${flag}`;
      return {
        at: [`cluster.controllerManager.${of}`, `KubeControllerManagerConfig.${of}`],
        why: "nodes keep the size of their subnets",
        orNone: true,
      };
    },
  ),
  {
    at: ["cluster.apiServer.extraArgs.etcd-prefix", "KubeAPIServerConfig.extraArgs.etcd-prefix"],
    why: "Kubernetes keeps its place in etcd: at another one it would find itself empty",
    orNone: true,
  },
  {
    at: ["cluster.id", "DiscoveryIdentityConfig.clusterID"],
    why: "the cluster keeps its ID, by which its nodes find each other. Are these the cluster's own secrets?",
  },
  ...[
    ["machine.ca.crt"],
    ["cluster.ca.crt", "KubeAPIServerCAConfig.issuingCA.cert"],
    ["cluster.aggregatorCA.crt", "KubeAggregatorCAConfig.issuingCA.cert"],
    ["cluster.etcd.ca.crt"],
  ].map(
    (at): Setting => ({
      at,
      why: `${at[0]?.slice(0, -4)} signs the certificates of all that runs. Are these the cluster's own secrets? To change it: docs/security.md#a-leaked-credential`,
      secret: true,
    }),
  ),
  {
    at: ["cluster.serviceAccount.key", "KubeServiceAccountConfig.issuer.privateKey"],
    why: "the key of service accounts signs the tokens of all pods. Are these the cluster's own secrets?",
    secret: true,
  },
  ...volumes,
];

type Documents = ReadonlyMap<string, unknown>;

/** What stands at one of the places. A place begins with a document's kind, and its name where there are several. */
export function valueAt(documents: Documents, places: readonly string[]): unknown {
  for (const place of places) {
    const [first = "", ...rest] = place.split(".");
    const isDocument = /^[A-Z]/.test(first);
    const value = isDocument
      ? valueIn(documents.get(first), ...rest)
      : valueIn(documents.get(""), first, ...rest);
    if (value !== undefined) return value;
  }
  return undefined;
}

const textOf = (value: unknown) => (value === undefined ? "none" : [value].flat().join(", "));

/**
 * Why a running node cannot get another machine config, one sentence for each setting.
 * `fileWith` names the file that a value stands in, where that is known.
 */
export function unchangeable(
  before: string,
  after: string,
  { fileWith = () => undefined }: { fileWith?: (value: string) => string | undefined } = {},
): string[] {
  const [old, wanted] = [documentsIn(before), documentsIn(after)];
  const problems = settings.flatMap(({ at, why, secret, orNone }) => {
    const [is, declared] = [valueAt(old, at), valueAt(wanted, at)];
    if (
      isDeepStrictEqual(is, declared) ||
      (!orNone && (is === undefined || declared === undefined))
    )
      return [];
    if (secret) return [why];
    const file = fileWith(textOf([declared].flat()[0]));
    return [
      `${why}. It is ${textOf(is)}, and ${textOf(declared)} is declared${file ? ` in ${file}` : ""}`,
    ];
  });
  return [...problems, ...lostKey(old, after), ...lostIssuer(old, wanted)];
}

/** The key by which Kubernetes encrypts its Secrets. Beside a new one the old one does its service. */
function lostKey(before: Documents, after: string): string[] {
  const places = [
    "cluster.secretboxEncryptionSecret",
    "cluster.aescbcEncryptionSecret",
    "KubeEtcdEncryptionConfig.config",
  ];
  const [key] = places
    .flatMap((place) => textsIn(valueAt(before, [place])))
    .filter((text) => /^[\w+/]{43}=$/.test(text));
  if (!key || after.includes(key) || !/secretbox|aescbc/.test(after)) return [];
  return [
    "Kubernetes has encrypted its Secrets by the old key, and could read none of them. To change it: docs/runbook.md#another-encryption-key",
  ];
}

/** Whether a machine config is of contract v1.14 or newer, in which each setting has a document of its own. */
export const hasNewForm = (machineConfig: string) =>
  documentsIn(machineConfig).has("KubeClusterConfig");

export const roleIn = (machineConfig: string): Role =>
  valueAt(documentsIn(machineConfig), ["machine.type"]) === "worker" ? "worker" : "controlplane";

export const endpointIn = (machineConfig: string) =>
  valueAt(documentsIn(machineConfig), [
    "cluster.controlPlane.endpoint",
    "KubeClusterConfig.endpoint",
  ]) as string | undefined;

/** Every token says who issued it, and that is the endpoint unless something else is said. */
function lostIssuer(before: Documents, after: Documents): string[] {
  const issuersIn = (documents: Documents) => {
    const said = valueAt(documents, ["cluster.apiServer.extraArgs.service-account-issuer"]);
    const own =
      said ??
      valueAt(documents, [
        "KubeServiceAccountConfig.issuer.issuerURL",
        "cluster.controlPlane.endpoint",
      ]);
    return [own, valueAt(documents, ["KubeServiceAccountConfig.accepted.issuers"])]
      .flat()
      .filter((issuer) => typeof issuer === "string");
  };
  if (valueAt(after, ["machine.type"]) === "worker") return []; // it runs no API server
  const [old] = issuersIn(before);
  if (!old || issuersIn(after).length === 0 || issuersIn(after).includes(old)) return [];
  const patch = after.has("KubeServiceAccountConfig")
    ? `{apiVersion: v1alpha1, kind: KubeServiceAccountConfig, accepted: {issuers: ["${old}"], audiences: ["${old}"]}}`
    : `cluster: {apiServer: {extraArgs: {service-account-issuer: "${old}", api-audiences: "${old}"}}}`;
  return [
    `the tokens of all pods were issued by ${old}, and would no longer be let in. Write into a patch for the control plane: ${patch}`,
  ];
}
