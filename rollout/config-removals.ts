/** Finds edits that take away an address, a subnet or a volume that the cluster relies on. */

import { hostOf, subnetContains } from "../clients/address.ts";
import { documentsIn, endpointIn, settingAt } from "../config/machine-config.ts";
import { staticAddressesIn, virtualIpsIn } from "../config/network.ts";
import { docLink } from "../config/paths.ts";
import { valueAt } from "../config/yaml.ts";
import { moveGuide } from "./addresses.ts";
import type { NodeSpec } from "./declared.ts";

const listOf = (value: unknown): unknown[] => (Array.isArray(value) ? value : []);

const namesOf = (config: string, kind: RegExp) =>
  [...documentsIn(config).values()].flatMap((document) =>
    kind.test(String(valueAt(document, "kind"))) ? [String(valueAt(document, "name"))] : [],
  );

function volumesIn(config: string): string[] {
  const mountpoints = listOf(settingAt(documentsIn(config), ["machine.disks"]))
    .flatMap((disk) => listOf(valueAt(disk, "partitions")))
    .map((partition) => String(valueAt(partition, "mountpoint")));
  return [...mountpoints, ...namesOf(config, /^(User|Raw|Existing|External)VolumeConfig$/)];
}

/** The encryption keys of each volume, from legacy v1alpha1 keys and from documents. */
function volumeKeysIn(config: string): Map<string, unknown[]> {
  const documents = documentsIn(config);
  const legacy = ["state", "ephemeral"].map(
    (name) =>
      [
        `VolumeConfig ${name.toUpperCase()}`,
        settingAt(documents, [`machine.systemDiskEncryption.${name}.keys`]),
      ] as const,
  );
  const current = [...documents].map(
    ([id, document]) => [id, valueAt(document, "encryption", "keys")] as const,
  );
  return new Map(
    [...legacy, ...current].flatMap(([id, keys]) => (keys ? [[id, listOf(keys)]] : [])),
  );
}

/**
 * Returns a refusal (an error that prevents the run) for each encrypted volume whose keys would all
 * be replaced. Talos needs one unchanged key to open a volume, before it can replace the others.
 */
export function findLostVolumeKeys(active: string, declared: string): string[] {
  const declaredKeys = volumeKeysIn(declared);
  return [...volumeKeysIn(active)].flatMap(([volume, keys]) => {
    const kept = declaredKeys.get(volume)?.filter((key) => keys.some((old) => isSameKey(old, key)));
    if (!kept || kept.length > 0) return [];
    return [
      `${volume} would lose every key that opens it. Add the new key in another slot first. ` +
        `See ${docLink("guides/rotate-credentials.md#rotate-a-disk-encryption-key")}`,
    ];
  });
}

/**
 * Whether two config entries describe the same disk encryption key. TPM options and KMS addresses
 * are ignored, because they can change without the key changing.
 */
function isSameKey(...keys: [unknown, unknown]): boolean {
  const [a, b] = keys.map((key) =>
    JSON.stringify([
      valueAt(key, "slot") ?? 0,
      ["static", "nodeID", "kms", "tpm"].find((type) => valueAt(key, type)),
      valueAt(key, "static", "passphrase"),
      Boolean(valueAt(key, "lockToState")),
    ]),
  );
  return a === b;
}

const addressesIn = (config: string) => [...virtualIpsIn(config), ...staticAddressesIn(config)];

/**
 * Whether the cluster's endpoint stops working without a node, because it is the node's address or
 * a virtual IP that no other node can hold.
 *
 * @param config - The node's active config. Empty if it is unknown.
 * @param remaining - The active configs of the other nodes.
 */
export function providesEndpoint(
  address: string,
  config: string,
  remaining: readonly string[],
): boolean {
  const kept = remaining.flatMap(addressesIn);
  const lost = [address, ...addressesIn(config)].filter((each) => !kept.includes(each));
  return remaining.some((other) => lost.includes(hostOf(endpointIn(other) ?? "")));
}

/**
 * Reports the virtual IPs that the declared configs remove: as a refusal if the IP is the cluster's
 * endpoint, and otherwise as a warning. It compares the configs of all nodes at once, since any one
 * control plane node can hold a virtual IP.
 */
export function checkVirtualIps(active: readonly string[], declared: readonly string[]) {
  const kept = declared.flatMap(addressesIn);
  const removed = [...new Set(active.flatMap(virtualIpsIn))].filter(
    (address) => !kept.includes(address),
  );
  const endpoints = [...active, ...declared].map((config) => hostOf(endpointIn(config) ?? ""));

  return {
    refusals: removed
      .filter((address) => endpoints.includes(address))
      .map(
        (address) =>
          `the virtual IP ${address} is the cluster's endpoint, and no node would hold it any ` +
          "more. Keep its patch until a pulumi up has moved the endpoint to another address",
      ),
    warnings: removed
      .filter((address) => !endpoints.includes(address))
      .map(
        (address) =>
          `the virtual IP ${address} is removed. Check that no DNS name or client uses it`,
      ),
  };
}

/**
 * Warns if the declared config removes an address or a volume, or has a kubelet or etcd subnet
 * filter that matches none of the node's addresses.
 *
 * @param addresses - The addresses that the node is known to have.
 */
export function findRemovalWarnings(
  node: NodeSpec,
  active: string,
  addresses: readonly string[],
): string[] {
  const declared = node.machineConfig;
  const [staticBefore, staticAfter] = [staticAddressesIn(active), staticAddressesIn(declared)];
  const lostAddresses = addresses.filter(
    (address) => staticBefore.includes(address) && !staticAfter.includes(address),
  );
  const lostVolumes = volumesIn(active).filter((volume) => !volumesIn(declared).includes(volume));

  return [
    ...[...new Set(lostAddresses)].map(
      (address) =>
        `its config no longer assigns ${address}, which the node uses. ` +
        `To move a node, see ${moveGuide}`,
    ),
    ...lostVolumes.map(
      (volume) =>
        `the volume ${volume} is removed or renamed. Its data stays on the disk, but is no ` +
        "longer mounted, and a new name gets a new, empty volume",
    ),
    ...findSubnetWarnings(active, declared, [...addresses, ...staticAfter]),
  ];
}

const subnetSettings = [
  "machine.kubelet.nodeIP.validSubnets",
  "KubeNodeConfig.nodeIP.validSubnets",
  "cluster.etcd.advertisedSubnets",
  "cluster.etcd.listenSubnets",
];

function findSubnetWarnings(
  active: string,
  declared: string,
  addresses: readonly string[],
): string[] {
  return subnetSettings.flatMap((path) => {
    const subnetsIn = (config: string) =>
      listOf(settingAt(documentsIn(config), [path])).map(String);
    const subnets = subnetsIn(declared);
    if (
      subnets.join() === subnetsIn(active).join() ||
      addresses.some((address) => selects(subnets, address))
    )
      return [];
    return [`${path} matches none of the node's known addresses, such as ${addresses[0]}`];
  });
}

/** Whether a subnet filter matches an address. Entries that begin with "!" are exclusions. */
function selects(subnets: readonly string[], address: string): boolean {
  const included = subnets.filter((subnet) => !subnet.startsWith("!"));
  const isExcluded = subnets.some(
    (subnet) => subnet.startsWith("!") && subnetContains(subnet.slice(1), address),
  );
  return (
    !isExcluded &&
    (included.length === 0 || included.some((subnet) => subnetContains(subnet, address)))
  );
}
