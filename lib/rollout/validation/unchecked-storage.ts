/**
 * Limits a run to one rebooting node if a storage driver may keep replicas on the nodes, and nothing
 * shows when they have caught up. The `drivers` gate enforces this rule, and the plan predicts it.
 */

import { overrideFor } from "../../config/checks.ts";
import type { HealthCheck } from "../../config/health-checks.ts";
import { storageSystems } from "../../storage/systems.ts";
import { pluralize } from "../../util/strings.ts";
import { type Allowed, applyOverrides, type Finding, refusal, warning } from "../model/finding.ts";
import type { DriverUse } from "../observe/storage/drivers.ts";
import { runbook } from "../stop/catalog.ts";
import { edit, type Remedy } from "../stop/remedy.ts";

/**
 * The storage drivers that need no entry in `phoebe:healthChecks`. Any other driver may replicate
 * data between nodes.
 */
const exemptDrivers = [
  // The `storage` gate waits for these drivers' systems.
  ...storageSystems.flatMap(({ csiDrivers }) => csiDrivers),
  // A volume is on one node, so no other node has a replica to rebuild.
  /^(local|hostPath|directpv-min-io)$/,
  /^((local|zfs)\.csi\.openebs\.io|topolvm\.io)$/,
  // The data is on a file server, a storage array or an object store.
  /^(nfs|fc|(nfs|smb|iscsi)\.csi\.k8s\.io|org\.democratic-csi\..*|tns\.csi\.io|csi\.scale\.io)$/,
  /\b(truenas|freenas|synology|qnap|netapp)\b/,
  /^(csi\.hpe\.com|csi-(powermax|powerstore|isilon|unity)\.dellemc\.com|block\.csi\.ibm\.com)$/,
  /^rclone\.csi\.veloxpack\.io$/,
  // The data is on a hypervisor's disks.
  /^csi\.(proxmox\.sinextra\.dev|vsphere\.vmware\.com|xenorchestra\.vates\.tech|nutanix\.com)$/,
  /^(cinder\.csi\.openstack\.org|csi\.kubevirt\.io|driver\.harvesterhci\.io)$/,
  // The data is in a cloud's storage.
  /^((ebs|efs|fsx|s3)\.csi\.aws\.com|pd\.csi\.storage\.gke\.io|\w+\.csi\.azure\.com)$/,
  /^csi\.(hetzner\.cloud|scaleway\.com|exoscale\.com|cloudscale\.ch)$/,
  /^(dobs\.csi\.digitalocean|block\.csi\.vultr|linodebs\.csi\.linode)\.com$/,
];

/** The kinds of Piraeus and Mayastor that look healthy while replicas are rebuilding. */
const kindsWithoutReplicas = ["LinstorSatellite", "LinstorCluster", "DiskPool"];

/**
 * Whether a check tests all the objects in which a driver describes its volumes. Their API group has
 * the driver's name, as `jiva.openebs.io` has that of `jiva.csi.openebs.io`.
 */
function testsVolumesOf(check: HealthCheck, driver: string): boolean {
  const withoutCsi = (name = "") => name.replace(/(?<=^|\.)csi\./, "");
  const [group] = check.apiVersion.split("/");
  const isForAll = !check.name && !check.labelSelector;
  return isForAll && check.kind.endsWith("Volume") && withoutCsi(group) === withoutCsi(driver);
}

/** Whether a health check tests a driver's volumes, or its description says that it does. */
const covers = (check: HealthCheck, driver: string) =>
  testsVolumesOf(check, driver) ||
  (check.description?.includes(driver) && !kindsWithoutReplicas.includes(check.kind));

/** Selects the drivers that are neither exempt nor covered by one of the user's health checks. */
export const findUncheckedDrivers = (
  drivers: readonly DriverUse[],
  checks: readonly HealthCheck[],
) =>
  drivers
    .filter(({ driver }) => !exemptDrivers.some((pattern) => pattern.test(driver)))
    .filter(({ driver }) => !checks.some((check) => covers(check, driver)));

/**
 * Refuses the reboots of several nodes beside an unchecked driver, and warns of a single reboot.
 *
 * @param remedies - The ways on, besides the override.
 */
export function checkUncheckedDrivers(
  unchecked: readonly DriverUse[],
  nodeCount: number,
  allowed: Allowed,
  remedies: readonly Remedy[],
): Finding[] {
  const check = "unchecked-storage";
  const findings = unchecked.flatMap(({ driver, volumes }) => {
    if (nodeCount === 0 || allowed.allow.includes(overrideFor(check, driver))) return [];
    const fact =
      `nothing shows when the replicas of the storage driver ${driver} ` +
      `(${pluralize(volumes, "volume")}) have caught up`;
    if (nodeCount === 1) return warning(`${fact}. Check that before you reboot another node`);
    const message = `${nodeCount} nodes reboot, but ${fact}`;
    return refusal({ check, subject: driver }, message, ...remedies);
  });
  return applyOverrides(findings, allowed);
}

/** The advice for a command whose reboots wait for the user's health checks. */
export const addHealthCheck = edit(`Add a health check for that driver. See ${runbook.checks}.`);

/** How `pulumi up` can go on. */
export const waysToUpdate = [
  edit("Pause all but one of those nodes. Go on to the next once the replicas have caught up."),
  addHealthCheck,
];
