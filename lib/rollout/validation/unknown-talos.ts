/**
 * Refuses to install, upgrade or wipe with a minor version of Talos that phoebe has no row for.
 * Such work depends on how Talos starts etcd and what it reports meanwhile, which any minor version
 * may change. A wrong assumption would only show once a disk has been erased.
 *
 * Reading a cluster, backing it up, editing its configs and rebooting it are not refused.
 */

import { docLink } from "../../util/paths.ts";
import {
  isKnownTalos,
  isNewerThanKnown,
  knownTalos,
  truncateToMinor,
} from "../../util/versions.ts";
import { type Declared, hostnamesOf, isControlPlane, type NodeSpec } from "../model/declared.ts";
import { aboutNodes, type Finding, refusal } from "../model/finding.ts";
import { type Action, impactOf } from "../model/plan.ts";
import { mayHaveJoined, type Observed, type ObservedNode } from "../observe/observe.ts";
import { runningNodes } from "../observe/running.ts";
import { edit } from "../stop/remedy.ts";
import { awaitsInstallation } from "./config-edit.ts";

/** One override covers all nodes and all commands, but not the next minor version. */
function refuseMinors(versions: readonly string[]): Finding[] {
  return [...new Set(versions.map(truncateToMinor))].map((minor) =>
    refusal(
      { check: "unknown-talos", subject: minor },
      `phoebe knows Talos ${knownTalos.oldest} to ${knownTalos.newest}, and does not install, ` +
        `upgrade or wipe with ${minor}`,
      edit(
        isNewerThanKnown(minor)
          ? `Update phoebe, or declare and boot Talos ${knownTalos.newest}.`
          : `Upgrade Talos first: see ${docLink("guides/upgrade.md#supported-versions")}.`,
      ),
    ),
  );
}

/** Refuses each of these versions that has no row. */
export const refuseUnknownTalos = (versions: readonly string[]) =>
  refuseMinors(versions.filter((version) => !isKnownTalos(version)));

/** Like `refuseUnknownTalos`, but accepts old versions, which only upgrades can lead away from. */
const refuseNewerTalos = (versions: readonly string[]) =>
  refuseMinors(versions.filter(isNewerThanKnown));

/**
 * Checks the declared version of a machine that is to be installed, and the version that it has
 * booted. The check `old-iso` judges a booted version that is old.
 */
export const checkNewMachineTalos = ({ talosVersion }: NodeSpec, booted: string | undefined) =>
  refuseUnknownTalos(booted && isNewerThanKnown(booted) ? [talosVersion, booted] : [talosVersion]);

/** Checks a configured machine if it is upgraded, or has yet to join the cluster. */
export function checkConfiguredTalos(
  node: NodeSpec,
  machine: ObservedNode,
  actions: readonly Action[],
): Finding[] {
  if (machine.state !== "configured") return [];
  if (!mayHaveJoined(machine)) return checkNewMachineTalos(node, machine.talosVersion);
  const isUpgraded = actions.some(({ type }) => type === "upgrade");
  return isUpgraded ? refuseNewerTalos([node.talosVersion, machine.talosVersion]) : [];
}

/**
 * Checks the nodes that a run's work depends on without changing their Talos. An installation or an
 * upgrade asks the control plane about etcd, and each node's Talos has to support a new Kubernetes.
 * A new machine that does not answer yet is checked here too, so that the run does not wait for it.
 */
export function checkClusterTalos(
  declared: Declared,
  observed: Observed,
  work: { readonly actions: readonly Action[]; readonly upgradesKubernetes: boolean },
): Finding[] {
  const awaited = declared.nodes.filter(
    (node) =>
      !node.paused &&
      observed.nodes.get(node.hostname)?.state === "unreachable" &&
      awaitsInstallation(node, observed),
  );
  const changesTalos =
    awaited.length > 0 ||
    work.actions.some((action) => action.type === "upgrade" || impactOf(action) === "install");
  const needed = runningNodes(declared, observed).filter(({ node }) =>
    isControlPlane(node)
      ? changesTalos || work.upgradesKubernetes
      : work.upgradesKubernetes && !node.paused,
  );
  const byMinor = Map.groupBy(
    [
      ...awaited.filter(({ talosVersion }) => !isKnownTalos(talosVersion)),
      ...needed
        .map(({ node, observedNode }) => ({ ...node, talosVersion: observedNode.talosVersion }))
        .filter(({ talosVersion }) => isNewerThanKnown(talosVersion)),
    ],
    ({ talosVersion }) => truncateToMinor(talosVersion),
  );
  return [...byMinor].flatMap(([minor, nodes]) =>
    refuseMinors([minor]).map((finding) => aboutNodes(hostnamesOf(nodes), finding)),
  );
}
