/** The desired state from the user's files, as plain data that can be passed to a subprocess. */

import { z } from "zod";
import { defaultSeconds } from "../../config/defaults.ts";
import { healthCheckSchema } from "../../config/health-checks.ts";
import { windowSchema } from "../../config/maintenance.ts";
import type { RepositoryTexts } from "../../config/secrets/repository-texts.ts";
import type { TwoFormSetting } from "../../machine-config/forms.ts";
import { metadataIn, type NodeMetadata } from "../../machine-config/node-metadata.ts";
import { isPlaceholder } from "../../util/address.ts";

// These types are defined by schemas, because Pulumi's state stores them (lib/steps/stored.ts).

const strings = z.array(z.string()).readonly();

export const nodeRefSchema = z.object({
  hostname: z.string(),
  /** A normalized IP address. An IPv6 address has no brackets. */
  address: z.string(),
  /** The machine's address while it is in maintenance mode, if that differs from `address`. */
  maintenanceAddress: z.string().optional(),
  role: z.enum(["controlplane", "worker"]),
  /** The name of the Kubernetes Node, if the machine config sets another name than the hostname. */
  nodeName: z.string().optional(),
});
export type NodeRef = Readonly<z.infer<typeof nodeRefSchema>>;

const nodeImageSchema = nodeRefSchema.extend({
  talosVersion: z.string(),
  schematicId: z.string(),
  installerImage: z.string(),
  /** Whether the node reboots with kexec, which skips the firmware. */
  kexec: z.boolean(),
  /** Whether the user has excluded the node from all changes. */
  paused: z.boolean(),
  /** The identifiers that the machine has to report. */
  pin: z.object({ mac: z.string(), serial: z.string(), uuid: z.string() }).partial().optional(),
});
/** A declared node with the Talos image that it should run, but without its machine config. */
export type NodeImage = Readonly<z.infer<typeof nodeImageSchema>>;

export const nodeSpecSchema = nodeImageSchema.extend({
  /** A counter that the user raises to allow reinstalling a node that was installed before. */
  generation: z.number(),
  /** The IDs of the partitions on the install disk that the user allows a reinstall to erase. */
  eraseData: strings.optional(),
  /** A device, a CEL expression, or a legacy selector as JSON. */
  installDisk: z.string(),
  /**
   * Present if the node's platform or schematic can configure the network without a machine config.
   */
  hasImageNetwork: z.literal(true).optional(),
  /**
   * The properties of the declared image that decide which network links Talos finds
   * (`imageTraitsOf`). They are compared with those of the image that a new machine has booted.
   */
  imageTraits: strings.optional(),
  /** The schematic's YAML. A later plan compares the next schematic with it. */
  schematic: z.string(),
  /** YAML, with secrets. */
  machineConfig: z.string(),
  /** What the user's files spell out of `machineConfig`, and so a plan may show (`Literals`). */
  literals: z.record(z.string(), z.array(z.number()).readonly()).optional(),
});
/** A node's complete declaration. It holds secrets. */
export type NodeSpec = Readonly<z.infer<typeof nodeSpecSchema>> & {
  /** Set if the credentials cannot read the node's config, for which `machineConfig` stands in. */
  readonly isConfigAssumed?: boolean;
};

export const clusterRefSchema = z.object({
  name: z.string(),
  /** Eight hexadecimal digits that identify the cluster. Unlike `name`, they are unique to it. */
  id: z.string(),
  /** Sorted by hostname. */
  controlPlane: z.array(nodeRefSchema).readonly(),
  backupDir: z.string(),
});
/** The settings that say which cluster a step works on. */
export type ClusterRef = Readonly<z.infer<typeof clusterRefSchema>>;

/**
 * The schema of `RunSettings`. Every setting needs a default, because a step may get the settings
 * that an older version has stored.
 */
export const runSettingsSchema = z.object({
  nodeTimeoutSeconds: z.number().default(defaultSeconds.nodeTimeout),
  drainTimeoutSeconds: z.number().default(defaultSeconds.drainTimeout),
  storageTimeoutSeconds: z.number().default(defaultSeconds.storageTimeout),
  minReadySeconds: z.number().default(defaultSeconds.minReady),
  /** The overrides in `phoebe:allow` (config/overrides.ts). */
  allow: strings.default([]),
  healthChecks: z.array(healthCheckSchema).readonly().optional(),
  /** The maintenance windows. Only a run that has to keep to them has any. */
  windows: z.array(windowSchema).readonly().optional(),
});
/** The settings that say how a step works, such as timeouts. Editing them reruns no step. */
export type RunSettings = Readonly<z.infer<typeof runSettingsSchema>>;

export type ClusterSettings = ClusterRef & RunSettings;

/** The desired state of the cluster. */
export interface Declared {
  readonly cluster: ClusterSettings;
  readonly kubernetesVersion: string;
  /** In the order of the stack file. */
  readonly nodes: readonly NodeSpec[];
  readonly maxUnavailableWorkers: number;
  /** Whether Talos or a release provides a CNI, without which no node becomes Ready. */
  readonly expectsCni: boolean;
  /** Names of the releases and objects, so that a plan can name those that were removed. */
  readonly apps: readonly string[];
  /** The Helm releases that run pods, in the order of their installation. */
  readonly releases: readonly DeclaredRelease[];
  /**
   * The Helm releases that reach the Kubernetes API at a port of localhost, such as KubePrism's.
   */
  readonly localApiClients: readonly { readonly release: string; readonly port: number }[];
  /** The version of Cilium in the stack's files, if they have a release of its chart. */
  readonly cilium?: { readonly version: string; readonly isManaged: boolean };
  /** Returns the path of the first of a node's patch files that contains `value`, for messages. */
  readonly findPatch?: (hostname: string, value: string) => string | undefined;
  /** Returns the key or document with which a node's patches select a setting's form, for plans. */
  readonly findFormCause?: (
    hostname: string,
    setting: TwoFormSetting,
  ) => { readonly file: string; readonly path: string } | undefined;
  /** Returns why talosctl refuses a config, if it does. The text may quote the config. */
  readonly findConfigError?: (config: string) => Promise<string | undefined>;
  /** What git has of the user's files, and so a plan may show. */
  readonly repository?: RepositoryTexts;
  /** The URL of each node's ISO, by hostname, for messages. */
  readonly isoUrls?: Readonly<Record<string, string>>;
}

export const releaseSpecSchema = z.object({
  /** `<namespace>/<release>`. */
  name: z.string(),
  /** False for a release that is installed once, and then left to Flux. */
  isManaged: z.boolean(),
  isCni: z.boolean(),
  /** How long its update may go without progress, if the user has set that. */
  timeoutSeconds: z.number().optional(),
});
/** What a rollout has to know about a Helm release. */
export type ReleaseSpec = Readonly<z.infer<typeof releaseSpecSchema>>;

export interface DeclaredRelease extends ReleaseSpec {
  /** The names of the releases that have to be ready first, including the CNI's. */
  readonly after: readonly string[];
}

export const isControlPlane = ({ role }: Pick<NodeRef, "role">) => role === "controlplane";

/**
 * A worker's declared labels and taints. Undefined for a control plane node, which is allowed to
 * set them on itself, and for a node that is not known to have them in its config.
 */
export const declaredMetadataOf = (node: NodeSpec): NodeMetadata | undefined =>
  isControlPlane(node) || node.isConfigAssumed ? undefined : metadataIn(node.machineConfig);

/** Copies only the fields of `NodeRef`, leaving out the config and its secrets. */
export const refOf = ({
  hostname,
  address,
  maintenanceAddress,
  role,
  nodeName,
}: NodeRef): NodeRef => ({
  hostname,
  address,
  ...(maintenanceAddress && { maintenanceAddress }),
  role,
  ...(nodeName && { nodeName }),
});

/** For messages: `c1 (10.60.0.10)`. */
export const nameOf = ({ hostname, address }: Omit<NodeRef, "role">) =>
  isPlaceholder(address) ? hostname : `${hostname} (${address})`;

/** Returns a sorted copy, so that reordering the stack file does not show as a change in Pulumi. */
export const sortByHostname = <T extends NodeRef>(nodes: readonly T[]) =>
  nodes.toSorted((a, b) => (a.hostname < b.hostname ? -1 : 1));

export const hostnamesOf = (nodes: readonly Pick<NodeRef, "hostname">[]) =>
  nodes.map(({ hostname }) => hostname);
