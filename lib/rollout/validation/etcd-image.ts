/** Checks that the etcd which a patch selects can read the cluster's data. */

import { etcdVersionOf, mayLowerEtcd, usesDefaultEtcd } from "../../machine-config/way-back.ts";
import { commandLine } from "../../util/command-line.ts";
import { minorOf } from "../../util/versions.ts";
import { isControlPlane, type NodeSpec } from "../model/declared.ts";
import { type Finding, refusal, warning } from "../model/finding.ts";
import { type ConfiguredNode, mayHaveJoined } from "../observe/observe.ts";
import { edit } from "../stop/remedy.ts";

/**
 * Refuses an image that may be an older minor version than the data's format. All releases of one
 * minor version share that format. It rises only once every member runs a newer etcd, so an
 * unfinished change to a newer image can be undone.
 */
export function checkEtcdImage(node: NodeSpec, machine: ConfiguredNode): Finding[] {
  const { machineConfig, talosVersion, hostname } = node;
  if (!isControlPlane(node) || !mayHaveJoined(machine)) return [];
  if (!mayLowerEtcd(machine.talosVersion, machine.active, machineConfig)) return [];
  // A preview that is made from Pulumi's state has not asked etcd.
  const { etcdData } = machine.details ?? {};
  if (!etcdData)
    return [warning(`its new etcd may be too old for the data. ${commandLine("up")} checks that`)];

  const [version, format] = [etcdVersionOf(talosVersion, machineConfig), etcdData.storageVersion];
  if (!version) {
    const fix = usesDefaultEtcd(machineConfig)
      ? edit("Keep the image in the patch, or update phoebe.")
      : edit("Put the version into the image's tag, as in etcd:v3.7.1. A digest may follow it.");
    return [refusal("etcd-downgrade", "phoebe cannot tell which version of etcd it gets", fix)];
  }
  if (!format) {
    const message = `etcd does not answer, and etcd ${version} may not be able to read its data`;
    const keep = edit("Keep the image that the node has.");
    const byHand = { action: "edit-on-node", hostnames: [hostname] } as const;
    return [refusal("etcd-downgrade", message, keep, byHand)];
  }
  if (minorOf(version) >= minorOf(format)) return [];
  const message = `it would get etcd ${version}, which cannot read data of the format ${format}`;
  return [refusal("etcd-downgrade", message, edit(`Set an image of etcd ${format} or newer.`))];
}
