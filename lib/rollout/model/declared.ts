/** The desired state from the user's files, as plain data that can be passed to a subprocess. */
import type { HealthCheck } from "../../config/health-checks.ts";
import type { Pin } from "../../config/pin.ts";
import { metadataIn, type NodeMetadata } from "../../machine-config/node-metadata.ts";
import type { Role } from "../../machine-config/parse.ts";

/** A declared node's name, addresses and role. */
export interface NodeRef {
  readonly hostname: string;
  /** A normalized IP address. An IPv6 address has no brackets. */
  readonly address: string;
  /** The machine's address while it is in maintenance mode, if that differs from `address`. */
  readonly maintenanceAddress?: string;
  readonly role: Role;
  /** The name of the Kubernetes Node, if the machine config sets another name than the hostname. */
  readonly nodeName?: string;
}

/** A declared node with the Talos image that it should run, but without its machine config. */
export interface NodeImage extends NodeRef {
  readonly talosVersion: string;
  readonly schematicId: string;
  readonly installerImage: string;
  /** Whether the node reboots with kexec, which skips the firmware. */
  readonly kexec: boolean;
  /** Whether the user has excluded the node from all changes. */
  readonly paused: boolean;
  /** The identifiers (MAC address, serial number or UUID) that the machine has to report. */
  readonly pin?: Pin;
}

/** A node's complete declaration. It holds secrets. */
export interface NodeSpec extends NodeImage {
  /** A counter that the user raises to allow reinstalling a node that was installed before. */
  readonly generation: number;
  /** The IDs of the partitions on the install disk that the user allows a reinstall to erase. */
  readonly eraseData?: readonly string[];
  /** A device, a CEL expression, or a legacy selector as JSON. */
  readonly installDisk: string;
  /**
   * Present if the node's platform or schematic can configure the network without a machine config.
   */
  readonly hasImageNetwork?: true;
  /**
   * The properties of the declared image that decide which network links Talos finds
   * (`imageTraitsOf`). They are compared with those of the image that a new machine has booted.
   */
  readonly imageTraits?: readonly string[];
  /** The schematic's YAML. A later plan compares the next schematic with it. */
  readonly schematic: string;
  /** YAML, with secrets. */
  readonly machineConfig: string;
}

/** Settings that apply to the whole cluster. */
export interface ClusterSettings {
  readonly name: string;
  /** Eight hexadecimal digits that identify the cluster. Unlike `name`, they are unique to it. */
  readonly id: string;
  /** Sorted by hostname. */
  readonly controlPlane: readonly NodeRef[];
  readonly nodeTimeoutSeconds: number;
  readonly drainTimeoutSeconds: number;
  readonly storageTimeoutSeconds: number;
  readonly minReadySeconds: number;
  /** The entries of `phoebe:allow`, each of which overrides one safety check (config/overrides.ts). */
  readonly allow: readonly string[];
  readonly backupDir: string;
  readonly healthChecks?: readonly HealthCheck[];
}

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
  /**
   * The Helm releases that reach the Kubernetes API at a port of localhost, such as KubePrism's.
   */
  readonly localApiClients: readonly { readonly release: string; readonly port: number }[];
  /** Returns the path of the first of a node's patch files that contains `value`, for messages. */
  readonly findPatch?: (hostname: string, value: string) => string | undefined;
  /** The URL of each node's ISO, by hostname, for messages. */
  readonly isoUrls?: Readonly<Record<string, string>>;
}

/** Whether a node has the control plane role. */
export const isControlPlane = ({ role }: Pick<NodeRef, "role">) => role === "controlplane";

/**
 * A worker's declared labels and taints. Undefined for a control plane node, which is allowed to
 * set them on itself.
 */
export const declaredMetadataOf = (node: NodeSpec): NodeMetadata | undefined =>
  isControlPlane(node) ? undefined : metadataIn(node.machineConfig);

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
export const nameOf = ({ hostname, address }: Omit<NodeRef, "role">) => `${hostname} (${address})`;

/** Returns a sorted copy, so that reordering the stack file does not show as a change in Pulumi. */
export const sortByHostname = <T extends NodeRef>(nodes: readonly T[]) =>
  nodes.toSorted((a, b) => (a.hostname < b.hostname ? -1 : 1));
