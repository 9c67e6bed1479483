/** Checks that the etcd which a node gets, from its Talos or from a patch, can start. */

import { etcdFlagsIn } from "../../machine-config/boot-settings.ts";
import { roleIn } from "../../machine-config/parse.ts";
import {
  etcdVersionOf,
  mayLowerEtcd,
  skipsEtcdMinor,
  usesDefaultEtcd,
} from "../../machine-config/way-back.ts";
import { commandLine } from "../../util/command-line.ts";
import { minorOf, sortVersions } from "../../util/versions.ts";
import { isControlPlane, type NodeSpec } from "../model/declared.ts";
import { type Finding, refusal, warning } from "../model/finding.ts";
import { type ConfiguredNode, mayHaveJoined, type Observed } from "../observe/observe.ts";
import { edit } from "../stop/remedy.ts";
import type { PlanInputs } from "./inputs.ts";

/** Refuses to give a member an etcd that is known not to start. */
export function checkEtcdImage(
  node: NodeSpec,
  machine: ConfiguredNode,
  { observed }: Pick<PlanInputs, "observed">,
): Finding[] {
  if (!isControlPlane(node) || !mayHaveJoined(machine)) return [];
  return [
    ...checkOlderEtcd(node, machine),
    ...checkNewerEtcd(node, machine, observed),
    ...checkFlags(node, machine),
  ];
}

/**
 * Refuses an etcd that is more than one minor version ahead of a member. If the data's format is
 * known, that counts instead, because a config may name an image that has never started.
 *
 * @see https://etcd.io/docs/v3.6/upgrades/upgrade_3_6/
 */
function checkNewerEtcd(node: NodeSpec, machine: ConfiguredNode, { nodes }: Observed): Finding[] {
  const [own, version] = [
    runningEtcdOf(machine),
    etcdVersionOf(node.talosVersion, node.machineConfig),
  ];
  if (!version || version === own) return [];
  const ofMembers = [...nodes.values()].flatMap((each) =>
    each.state === "configured" && roleIn(each.active) === "controlplane" && mayHaveJoined(each)
      ? (runningEtcdOf(each) ?? [])
      : [],
  );
  const oldest = machine.details?.etcdData?.storageVersion ?? sortVersions(ofMembers)[0];
  if (!oldest || !skipsEtcdMinor(oldest, version)) return [];
  const [major, minor] = oldest.split(".");
  const message = `it would get etcd ${version}, and etcd can only go from ${major}.${minor} to the next minor version`;
  const fix = edit(
    `First give all control plane nodes an image of etcd ${major}.${Number(minor) + 1}, in a separate run.`,
  );
  return [refusal("etcd-upgrade", message, fix)];
}

const runningEtcdOf = ({ talosVersion, active }: ConfiguredNode) =>
  etcdVersionOf(talosVersion, active);

/**
 * Refuses a change of versions after which etcd would exit at an unknown flag. etcd 3.7 has no
 * experimental flags, and Talos 1.14 passes `--feature-gates`, which came with etcd 3.6.
 *
 * @see `argsForControlPlane` in Talos 1.14's internal/app/machined/pkg/system/services/etcd.go
 */
function checkFlags({ talosVersion, machineConfig }: NodeSpec, machine: ConfiguredNode): Finding[] {
  const version = etcdVersionOf(talosVersion, machineConfig);
  const keepsTalos = minorOf(talosVersion) === minorOf(machine.talosVersion);
  if (!version || (keepsTalos && version === runningEtcdOf(machine))) return [];
  if (minorOf(version) < minorOf("3.6") && minorOf(talosVersion) >= minorOf("v1.14")) {
    const message = `Talos ${talosVersion} cannot start etcd ${version}`;
    return [refusal("etcd-upgrade", message, edit("Set an image of etcd 3.6."))];
  }
  const flags = Object.keys(etcdFlagsIn(machineConfig)).filter((flag) =>
    flag.startsWith("experimental-"),
  );
  if (flags.length === 0 || minorOf(version) < minorOf("3.7")) return [];
  const message = `it would get etcd ${version}, which exits at the flag ${flags.join(", ")}`;
  const fix = edit("Remove the flag, or use its new name. That edit can be in the same run.");
  return [refusal("etcd-upgrade", message, fix)];
}

/**
 * Refuses an image that may be an older minor version than the data's format. All releases of one
 * minor version share that format. It rises only once every member runs a newer etcd, so an
 * unfinished change to a newer image can be undone.
 */
function checkOlderEtcd(node: NodeSpec, machine: ConfiguredNode): Finding[] {
  const { machineConfig, talosVersion, hostname } = node;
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
