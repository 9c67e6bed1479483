/** Converts a loaded stack into the desired state that a rollout works with, as plain data. */

import { hash } from "node:crypto";
import { identityOf, type Release, releaseKeyOf } from "../config/apps/types.ts";
import { unevaluatedReleasesIn } from "../config/apps/unevaluated.ts";
import type { DeclaredNode, OpenedStack } from "../config/load.ts";
import { isoUrl } from "../config/machines/boot-images.ts";
import { findBootError } from "../config/machines/generate.ts";
import { findFormCause } from "../config/machines/patches.ts";
import { talosVersionOf } from "../config/node-versions.ts";
import { deploysCni } from "../machine-config/addons.ts";
import { imageTraitsOf } from "../machine-config/image-traits.ts";
import { nodeNameIn } from "../machine-config/node-name.ts";
import { documentsIn } from "../machine-config/parse.ts";
import { valueAt } from "../util/values.ts";
import {
  type ClusterSettings,
  type Declared,
  type DeclaredRelease,
  isControlPlane,
  type NodeRef,
  type NodeSpec,
  refOf,
  sortByHostname,
} from "./model/declared.ts";

/** Extracts the cluster-wide settings. */
export function settingsOf(stack: OpenedStack): ClusterSettings {
  return {
    name: stack.clusterName,
    // Talos's cluster ID never changes, but it may hold characters that a file name cannot.
    id: hash("sha256", stack.bundle.cluster.id).slice(0, 8),
    controlPlane: sortByHostname(stack.nodes.filter(isControlPlane)).map((node) =>
      namedRefOf(stack, node),
    ),
    nodeTimeoutSeconds: stack.nodeTimeout,
    drainTimeoutSeconds: stack.drainTimeout,
    storageTimeoutSeconds: stack.storageTimeout,
    minReadySeconds: stack.minReadySeconds,
    allow: stack.allow,
    backupDir: stack.backupDir,
    healthChecks: stack.healthChecks,
  };
}

function namedRefOf({ secretConfigs }: OpenedStack, node: DeclaredNode): NodeRef {
  const config = secretConfigs.get(node.hostname) as string;
  return refOf({ ...node, nodeName: nodeNameIn(config, node.hostname) });
}

/** Whether a node has Talos install a CNI, which is Flannel unless a patch names another. */
export const hasTalosCni = (node: NodeSpec) =>
  isControlPlane(node) && deploysCni(documentsIn(node.machineConfig));

/** Extracts what the rollout needs from a stack. */
export function declare(stack: OpenedStack): Declared {
  const nodes = stack.nodes.map((node) => specOf(stack, node));
  const unevaluated = unevaluatedReleasesIn(stack);
  const allReleases = [...stack.releases, ...unevaluated];
  const patchesOf = (hostname: string) =>
    stack.nodes.find((node) => node.hostname === hostname)?.patches ?? [];

  return {
    cluster: settingsOf(stack),
    kubernetesVersion: stack.kubernetesVersion,
    nodes,
    findPatch: (hostname, value) =>
      patchesOf(hostname).find(({ text }) => text.includes(value))?.file,
    findFormCause: (hostname, setting) => findFormCause(patchesOf(hostname), setting),
    findConfigError: findBootError,
    repository: stack.repository,
    isoUrls: Object.fromEntries(
      stack.nodes.map((node) => [node.hostname, isoUrl({ ...stack, ...node })]),
    ),
    maxUnavailableWorkers: stack.maxUnavailableWorkers,
    // Releases need a pod network, so a stack that installs any must get a CNI from somewhere. A
    // `crds` release installs only its CRDs, and runs no pods.
    expectsCni:
      allReleases.some(({ lifecycle }) => lifecycle !== "crds") || nodes.some(hasTalosCni),
    apps: [
      ...allReleases.map((release) => `release ${releaseKeyOf(release)}`),
      ...stack.manifests
        .filter(({ createOnly }) => !createOnly)
        .flatMap((folder) => folder.objects.map(identityOf)),
    ].sort(),
    releases: declareReleases(stack.releases.filter(({ lifecycle }) => lifecycle !== "crds")),
    localApiClients: [
      ...stack.releases.flatMap(asLocalApiClient),
      // A CNI whose values are unknown may use any port.
      ...unevaluated.flatMap((each) =>
        each.cni ? { release: releaseKeyOf(each), port: Number.NaN } : [],
      ),
    ],
    cilium: ciliumIn(stack.releases),
  };
}

/** Converts releases, given in dependency order. Each waits for the CNI and for its own `after`. */
const declareReleases = (releases: readonly Release[]): DeclaredRelease[] =>
  releases.map((release, index) => ({
    name: releaseKeyOf(release),
    isManaged: release.lifecycle === "managed",
    isCni: release.cni,
    timeoutSeconds: release.timeout,
    after: releases
      .slice(0, index)
      .filter((other) => other.cni || release.after.includes(releaseKeyOf(other)))
      .map(releaseKeyOf),
  }));

/** Returns the release if it reaches the Kubernetes API at localhost, going by Cilium's values. */
function asLocalApiClient(release: Release): Declared["localApiClients"] {
  const { k8sServiceHost: host, k8sServicePort: port } = release.values;
  const isLocal = host === "localhost" || host === "127.0.0.1";
  return isLocal ? [{ release: releaseKeyOf(release), port: Number(port) }] : [];
}

/** Returns the declared Cilium. It has the chart's version, unless the values set an image tag. */
function ciliumIn(releases: readonly Release[]): Declared["cilium"] {
  const release = releases.find(({ chart, cni }) => cni && chart === "cilium");
  if (!release) return undefined;
  const version = String(valueAt(release.values, "image", "tag") || release.version);
  return { version, isManaged: release.lifecycle === "managed" };
}

function specOf(stack: OpenedStack, node: DeclaredNode): NodeSpec {
  const { installDisk } = node;
  const machineConfig = stack.secretConfigs.get(node.hostname) as string;
  return {
    ...namedRefOf(stack, node),
    talosVersion: talosVersionOf(stack, node),
    schematicId: node.schematic.id,
    installerImage: node.installerImage,
    kexec: node.reboot === "kexec",
    paused: node.paused,
    ...(node.pin && { pin: node.pin }),
    generation: node.generation,
    ...(node.eraseData && { eraseData: node.eraseData }),
    installDisk: typeof installDisk === "string" ? installDisk : JSON.stringify(installDisk),
    ...(hasImageNetwork(stack, node) && { hasImageNetwork: true }),
    imageTraits: imageTraitsOf(node.platform ?? stack.platform, node.schematic.text),
    schematic: node.schematic.text,
    machineConfig,
    literals: stack.literals?.get(node.hostname),
  };
}

/**
 * Whether a node's image can configure the network. Any platform but `metal` can. On `metal`, it
 * takes the kernel argument `ip=`, or values in the META partition.
 */
const hasImageNetwork = (
  stack: OpenedStack,
  { platform = stack.platform, schematic }: DeclaredNode,
) => platform !== "metal" || /\bip=|^\s*meta:/m.test(schematic.text);
