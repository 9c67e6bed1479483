/** Finds the storage drivers whose health nothing checks before a reboot. */

import type { KubernetesClient } from "../../../clients/kubernetes/client.ts";
import type { HealthCheck } from "../../../config/health-checks.ts";
import { listItems } from "../kubernetes.ts";

interface Volume {
  readonly spec: { readonly csi?: { readonly driver: string } };
}

/** The drivers that need no check from the user. Any other may replicate data between nodes. */
const exemptDrivers = [
  // phoebe checks these. A Ceph that Rook does not manage runs outside a Talos cluster.
  /^driver\.longhorn\.io$/,
  /(^|\.)(rbd|cephfs|nfs)\.csi\.ceph\.com$/,
  // A volume is on one node, so no other node has a replica to rebuild.
  /^(local|hostPath)$/,
  /^((local|zfs)\.csi\.openebs\.io|topolvm\.io)$/,
  // The data is on a file server, a hypervisor or a cloud's disks.
  /^(nfs|(nfs|smb)\.csi\.k8s\.io|csi\.san\.synology\.com|org\.democratic-csi\..*)$/,
  /^(csi\.proxmox\.sinextra\.dev|csi\.vsphere\.vmware\.com|cinder\.csi\.openstack\.org)$/,
  /^(csi\.hetzner\.cloud|e[bf]s\.csi\.aws\.com|pd\.csi\.storage\.gke\.io|\w+\.csi\.azure\.com)$/,
];

/** The API groups in which drivers report their health, as in the guide's checks. */
const groupsByDriver = new Map([
  ["linstor.csi.linbit.com", "piraeus.io"],
  ["io.openebs.csi-mayastor", "openebs.io"],
]);

const covers = ({ apiVersion, description = "" }: HealthCheck, driver: string) =>
  description.includes(driver) || apiVersion.split("/")[0] === groupsByDriver.get(driver);

/** A volume's CSI driver, or else its built-in type, such as `iscsi`. */
function driverOf({ spec }: Volume): string {
  const isSource = ([key, value]: [string, unknown]) =>
    typeof value === "object" &&
    !Array.isArray(value) &&
    !["capacity", "claimRef", "nodeAffinity"].includes(key);
  return spec.csi?.driver ?? Object.entries(spec).find(isSource)?.[0] ?? "unknown";
}

/**
 * Counts the PersistentVolumes of each driver that is neither exempt nor covered by a check.
 *
 * @throws {ClientError} If they cannot be listed.
 */
export async function findUncheckedDrivers(
  api: KubernetesClient,
  checks: readonly HealthCheck[],
): Promise<{ driver: string; volumes: number }[]> {
  const volumes = await listItems<Volume>(api, "/api/v1/persistentvolumes");
  return [...Map.groupBy(volumes, driverOf)]
    .filter(([driver]) => !exemptDrivers.some((pattern) => pattern.test(driver)))
    .filter(([driver]) => !checks.some((check) => covers(check, driver)))
    .map(([driver, { length }]) => ({ driver, volumes: length }));
}
