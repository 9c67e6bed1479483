/**
 * Finds every node of a running cluster, and detects the Helm releases of the CNI and CoreDNS, Argo
 * CD and the tuppr upgrade controller.
 */

import { isIP } from "node:net";
import pMap from "p-map";
import { decodeRevision, type RevisionContent } from "../../lib/clients/helm/revisions.ts";
import type { KubernetesClient } from "../../lib/clients/kubernetes/client.ts";
import { listTupprUpgrades, type TupprUpgrade } from "../../lib/clients/kubernetes/tuppr.ts";
import type { KubernetesNode, Metadata, Pod } from "../../lib/clients/kubernetes/types.ts";
import { cniName } from "../../lib/config/apps/cni.ts";
import { parseRendered } from "../../lib/config/apps/rendered.ts";
import { mayBeCni } from "../../lib/config/apps/workloads.ts";
import { shortName } from "../../lib/config/machines/patch-checks.ts";
import { virtualIpsIn } from "../../lib/machine-config/network.ts";
import { roleIn } from "../../lib/machine-config/parse.ts";
import type { RunningRelease } from "../../lib/setup/import/apps.ts";
import type { Note } from "../../lib/setup/import/notes.ts";
import { assertOneControlPlane, type FoundConfig } from "../../lib/setup/import/read.ts";
import { nameOfUpgrade, tupprAdvice } from "../../lib/setup/tuppr.ts";
import { normalizeAddress } from "../../lib/util/address.ts";
import { ErrorCollector, type Problem } from "../../lib/util/config-error.ts";
import { UserError } from "../../lib/util/errors.ts";
import { quoteIfUnusual } from "../../lib/util/quote.ts";
import { dnsLabel } from "../../lib/util/strings.ts";

/** What a node reports about itself. */
export interface ReportedNode extends FoundConfig {
  readonly address: string;
  readonly hostname: string;
  /** Whether its next boot would use another config. */
  readonly hasStagedConfig: boolean;
}

/** A node as Kubernetes, etcd or cluster discovery lists it. */
interface ListedNode {
  readonly hostname: string;
  readonly addresses: readonly string[];
}

/** A node in the merged lists. */
interface Member extends ListedNode {
  /** Whether etcd lists it, which only a control plane node can bring about. */
  readonly isInEtcd: boolean;
}

type KubernetesReader = Pick<KubernetesClient, "get" | "find">;

/** Read-only access to a cluster. A request that fails rejects with a `UserError`. */
export interface ClusterReader {
  readNode(address: string): Promise<ReportedNode>;
  etcdMembers(address: string): Promise<{ hostname: string; address: string }[]>;
  discoveredMembers(address: string): Promise<ListedNode[]>;
  kubernetes(controlPlane: ReportedNode): KubernetesReader;
}

/** What an import has read from the running cluster or from files. */
export interface Findings {
  readonly configs: readonly FoundConfig[];
  readonly notes: readonly Note[];
  /** The CNI's Helm release, if there is one that Flux does not manage. */
  readonly cni?: RunningRelease;
  /** The Helm release of the cluster's DNS, if there is one that Flux does not manage. */
  readonly coreDns?: RunningRelease;
  readonly runsArgoCd?: boolean;
  /** tuppr's upgrade objects. Undefined if the cluster was not asked. */
  readonly tuppr?: readonly TupprUpgrade[];
}

const onlyHint = "To import just the nodes whose addresses you list, add --only.";

const uncheckedNote = {
  path: "--only",
  detail: "the cluster was not checked for other nodes, Helm releases or tuppr",
};

/**
 * Reads the nodes at `addresses` and, unless `only` is set, all the others of their cluster.
 *
 * @throws {UserError} A node, or one of the lists of nodes, cannot be read.
 */
export async function readCluster(
  reader: ClusterReader,
  addresses: readonly string[],
  { only = false } = {},
): Promise<Findings> {
  const listedNodes = await pMap(
    addresses,
    (address) => reader.readNode(normalizeAddress(address)),
    { concurrency: 4 },
  );
  assertOneControlPlane(listedNodes);
  const controlPlane = listedNodes.find(({ text }) => roleIn(text) === "controlplane");
  if (!controlPlane) throw new UserError("Include the address of a control plane node.");
  if (only) {
    const unstable = listedNodes.find((node) => !hasStableAddress(node));
    if (unstable)
      throw new UserError(`Use ${unstable.hostname}'s own IP, not ${unstable.address}.`);
    return toFindings(listedNodes, [uncheckedNote]);
  }

  const kubernetes = reader.kubernetes(controlPlane);
  const members = await listMembers(reader, kubernetes, controlPlane.address).catch((error) => {
    if (!(error instanceof UserError)) throw error;
    throw new UserError(`Cannot list the cluster's nodes: ${error.message}\n${onlyHint}`);
  });
  const nodes = await readMembers(reader, members, listedNodes.filter(hasStableAddress));
  const [tuppr, releases, runsArgoCd] = await Promise.all([
    listTupprUpgrades(kubernetes),
    findReleases(kubernetes),
    findArgoCd(kubernetes),
  ]);
  const notes = tuppr.map((upgrade) => ({ path: nameOfUpgrade(upgrade), detail: tupprAdvice }));
  return { ...toFindings(nodes, notes), ...releases, runsArgoCd, tuppr };
}

function toFindings(nodes: readonly ReportedNode[], notes: readonly Problem[]): Findings {
  // Sort the nodes, so that the stack file does not depend on which address the user gave.
  const configs = nodes.toSorted((a, b) =>
    a.hostname.localeCompare(b.hostname, "en", { numeric: true }),
  );
  const detail = "has a staged config, which was not imported. pulumi up discards it";
  const staged = configs.filter(({ hasStagedConfig }) => hasStagedConfig);
  return {
    configs,
    notes: [...notes, ...staged.map(({ hostname }) => ({ path: hostname, detail }))],
  };
}

/** Whether a node was reached at its own IP. A DNS name or virtual IP can move to another node. */
function hasStableAddress({ address, text: machineConfig }: ReportedNode): boolean {
  return isIP(address) !== 0 && !virtualIpsIn(machineConfig).includes(address);
}

/**
 * Merges the node lists of Kubernetes, etcd and Talos's cluster discovery. None is complete by
 * itself: a Node object can be missing, etcd has no workers, and discovery can be disabled.
 */
async function listMembers(
  reader: ClusterReader,
  kubernetes: KubernetesReader,
  address: string,
): Promise<Member[]> {
  const [{ items }, etcd, discovered] = await Promise.all([
    kubernetes.get<{ items: KubernetesNode[] }>("/api/v1/nodes"),
    reader.etcdMembers(address),
    reader.discoveredMembers(address),
  ]);
  const entries = [
    ...items.map(({ metadata, status }) => ({
      hostname: metadata.name,
      addresses: (status.addresses ?? []).map((entry) => entry.address),
    })),
    ...etcd.map((member) => ({ hostname: member.hostname, addresses: [member.address] })),
    ...discovered,
  ];
  const byName = Map.groupBy(
    entries,
    ({ hostname, addresses }) => shortName(hostname) || String(addresses),
  );
  return [...byName].map(([hostname, nodeEntries]) => ({
    hostname,
    isInEtcd: etcd.some((member) => shortName(member.hostname) === hostname),
    addresses: [
      ...new Set(
        nodeEntries
          .flatMap(({ addresses }) => addresses)
          .filter(isIP)
          .map(normalizeAddress),
      ),
    ],
  }));
}

async function readMembers(
  reader: ClusterReader,
  members: readonly Member[],
  listedNodes: readonly ReportedNode[],
): Promise<ReportedNode[]> {
  const errors = new ErrorCollector();
  const missing = members.filter((member) =>
    listedNodes.every((node) => findMismatch(node, member)),
  );
  const others = await pMap(missing, (member) => errors.collectAsync(readMember(reader, member)), {
    concurrency: 4,
  });
  errors.throwIfAny();
  return [...listedNodes, ...(others as ReportedNode[])];
}

/**
 * Says what a node is, if it is not this member. A worker can report any hostname, and list its own
 * address under any name.
 */
function findMismatch(node: ReportedNode, { hostname, isInEtcd }: Member): string | undefined {
  if (shortName(node.hostname) !== hostname) return quoteIfUnusual(node.hostname);
  return isInEtcd && roleIn(node.text) === "worker" ? "a worker, but etcd lists it" : undefined;
}

/** Tries a member's addresses in order, because some may be on networks that only nodes reach. */
async function readMember(reader: ClusterReader, member: Member): Promise<ReportedNode> {
  const reasons: string[] = [];
  for (const address of member.addresses) {
    try {
      const node = await reader.readNode(address);
      const mismatch = findMismatch(node, member);
      if (mismatch) reasons.push(`${address} is ${mismatch}`);
      else if (hasStableAddress(node)) return node;
    } catch (error) {
      if (!(error instanceof UserError)) throw error;
      reasons.push(error.message);
    }
  }
  throw new UserError(
    `${quoteIfUnusual(member.hostname)} is in the cluster, but cannot be read ` +
      `(${reasons.join("; ") || "no address"}). ` +
      `Start it, or also list an address at which it is reachable. ${onlyHint}`,
  );
}

type SecretList = { items: { metadata: Metadata; data?: { release?: string } }[] };

/**
 * Lists the deployed Helm releases of the namespaces that have a pod in the host's network. Every
 * CNI has such a pod, because it starts before the pod network. The `baseline` Pod Security level
 * denies such pods to a tenant, whose Secret could otherwise choose the CNI's chart and values.
 */
async function listPrivilegedReleases(kubernetes: KubernetesReader): Promise<SecretList["items"]> {
  const pods = await kubernetes.get<{ items: Pod[] }>(
    `/api/v1/pods?fieldSelector=${encodeURIComponent("spec.hostNetwork=true")}`,
  );
  const namespaces = new Set(pods.items.map(({ metadata }) => metadata.namespace));
  const selector = encodeURIComponent("owner=helm,status=deployed");
  const lists = [...namespaces].map((namespace) =>
    kubernetes.get<SecretList>(`/api/v1/namespaces/${namespace}/secrets?labelSelector=${selector}`),
  );
  return (await Promise.all(lists)).flatMap(({ items }) => items);
}

/** A deployed revision, with the metadata of its Secret. */
interface StoredRelease {
  readonly metadata: Metadata;
  readonly content: RevisionContent;
  readonly hasPlugin: boolean;
}

async function findReleases(kubernetes: KubernetesReader) {
  const releases = (await listPrivilegedReleases(kubernetes)).flatMap(({ metadata, data }) => {
    try {
      const content = decodeRevision({ metadata, encoded: data?.release ?? "" });
      const objects = parseRendered(content.manifest ?? "", "/etc/cni");
      return [{ metadata, content, hasPlugin: objects.some(({ object }) => mayBeCni(object)) }];
    } catch {
      // The error may quote values. If this was the CNI, the rebuild check reports that it lacks one.
      return [];
    }
  });
  return { cni: toRunning(findCni(releases)), coreDns: toRunning(findCoreDns(releases)) };
}

/** Returns the release of a well-known CNI, or else the only one that installs a CNI plugin. */
function findCni(releases: readonly StoredRelease[]): StoredRelease | undefined {
  const [plugin, second] = releases.filter(({ hasPlugin }) => hasPlugin);
  const wellKnown = releases.find(({ content }) => cniName.test(content.chart.metadata.name));
  return wellKnown ?? (second ? undefined : plugin);
}

/** Returns the only release that is the cluster's DNS. CoreDNS's chart also serves other uses. */
function findCoreDns(releases: readonly StoredRelease[]): StoredRelease | undefined {
  const [release, second] = releases.filter(
    ({ metadata, content }) =>
      metadata.namespace === "kube-system" &&
      content.chart.metadata.name === "coredns" &&
      content.config?.isClusterService !== false,
  );
  return second ? undefined : release;
}

/** Returns what a stack would declare. Undefined if Flux manages the release. */
function toRunning(release: StoredRelease | undefined): RunningRelease | undefined {
  if (!release) return undefined;

  const { metadata, content } = release;
  if (metadata.managedFields?.some(({ manager }) => manager === "helm-controller"))
    return undefined;
  const { name: chart, version } = content.chart.metadata;
  const [namespace, name] = [content.namespace, metadata.labels?.name ?? chart];
  // They become folder names.
  if (!dnsLabel.test(namespace) || !/^[a-z0-9][a-z0-9.-]*$/.test(name)) return undefined;
  return { namespace, name, chart, version, values: content.config ?? {} };
}

async function findArgoCd(kubernetes: KubernetesReader): Promise<boolean> {
  const path = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions/applications.argoproj.io";
  return (await kubernetes.find(path)) !== undefined;
}
