/**
 * Builds the parts of an error that say what a rollout has changed, and how to undo the changes.
 */

import type { SystemState } from "../../clients/talos/api.ts";
import { controlPlaneVersionsIn } from "../../machine-config/kubernetes-versions.ts";
import { roleIn } from "../../machine-config/parse.ts";
import { type EtcdData, wayBackOf } from "../../machine-config/way-back.ts";
import {
  findIncompatibility,
  isMinorDowngrade,
  isOlder,
  sortVersions,
} from "../../util/versions.ts";
import type { RecordedChange } from "../model/baseline.ts";
import { parseImageId } from "../model/node-state.ts";
import type { Remedy } from "../stop/remedy.ts";
import type { NodeChanged, Stop } from "../stop/stop.ts";
import { cutOffOf } from "./between-nodes.ts";
import { describeFault } from "./facts.ts";
import { firstAdviceFor, placesOf, type Regression } from "./regressions.ts";

/** What each changed node runs now, by hostname. A node that did not answer is missing. */
export type RunningSystems = ReadonlyMap<string, SystemState>;

/**
 * Lists the changes that have reached their nodes. A Kubernetes upgrade is recorded for the whole
 * control plane before it begins, so it is listed only for the nodes whose config has the new
 * version, or that did not answer.
 */
export function findChanged(
  changes: readonly RecordedChange[],
  systems: RunningSystems,
): NodeChanged[] {
  const hasReached = ({ hostname, kind, set }: RecordedChange) => {
    const system = systems.get(hostname);
    if (kind !== "kubernetes" || !system) return true;
    return controlPlaneVersionsIn([system.active]).some((version) => set.includes(version));
  };
  return changes.filter(hasReached).map(({ hostname, kind }) => ({ hostname, kind }));
}

/**
 * Builds the `Stop` of a rollout that regressions have halted, without any advice. It names the
 * changed nodes that have a regression.
 */
export function haltSituationOf(
  regressions: readonly Regression[],
  changed: readonly NodeChanged[],
): Stop {
  const places = regressions.flatMap(placesOf);
  const damaged = new Set(
    changed.map(({ hostname }) => hostname).filter((hostname) => places.includes(hostname)),
  );
  return {
    code: "halted",
    nodes: [...damaged].map((hostname) => ({ hostname })),
    facts: regressions.map(describeFault),
    cutOff: cutOffOf(regressions),
    changed,
  };
}

/** Returns the advice to go back or to fix these regressions. The fix is first if going back may not help. */
export function remediesAgainst(
  regressions: readonly Regression[],
  goBack: readonly Remedy[],
): Remedy[] {
  if (firstAdviceFor(regressions) === "go back") return [...goBack, { action: "fix" }];
  const isCutOff = regressions.some(({ reason }) => reason === "NoneAnswers");
  return [...goBack, { action: "fix", because: isCutOff ? "this computer" : "other cause" }];
}

/** The key of the stack file that each kind of upgrade follows. */
const versionKeys = { upgrade: "talosVersion", kubernetes: "kubernetesVersion" } as const;

/** A version that the rollout has raised on one node. */
interface Upgrade {
  readonly hostname: string;
  readonly kind: keyof typeof versionKeys;
  readonly from: string;
  readonly to: string;
  /** The node's active config. */
  readonly active: string;
}

/** Lists the versions that the nodes run now, and that are newer than before the rollout. */
function listUpgrades(changes: readonly RecordedChange[], systems: RunningSystems): Upgrade[] {
  return [...systems].flatMap(([hostname, { talosVersion, active }]) =>
    (["upgrade", "kubernetes"] as const).flatMap((kind) => {
      // Use the node's first change: a later one may have replaced a version that was already broken.
      const change = changes.find((each) => each.kind === kind && each.hostname === hostname);
      const running = kind === "upgrade" ? [talosVersion] : controlPlaneVersionsIn([active]);
      const replaced = (change?.replaced ?? []).map((value) =>
        kind === "upgrade" ? parseImageId(value).talosVersion : value,
      );
      return running.flatMap((to) =>
        replaced
          .filter((from) => isOlder(from, to))
          .map((from) => ({ hostname, kind, from, to, active })),
      );
    }),
  );
}

const isMinorOfTalos = ({ kind, from, to }: Upgrade) =>
  kind === "upgrade" && isMinorDowngrade(to, from);

const mayUpgradeEtcd = (upgrade: Upgrade) =>
  isMinorOfTalos(upgrade) && roleIn(upgrade.active) === "controlplane";

function canUndo(upgrade: Upgrade, etcdData: EtcdData | undefined): boolean {
  const { kind, from, to, active } = upgrade;
  const product = kind === "upgrade" ? "Talos" : "Kubernetes";
  const member = mayUpgradeEtcd(upgrade) ? { ...etcdData, configs: [active] } : undefined;
  return wayBackOf({ product, running: to, declared: from }, member) === "open";
}

/** Whether the way back depends on the format of etcd's data. */
export const needsEtcdData = (changes: readonly RecordedChange[], systems: RunningSystems) =>
  listUpgrades(changes, systems).some(mayUpgradeEtcd);

/**
 * Returns the advice on how to undo a rollout. Empty if the rollout has only rebooted nodes,
 * because a reboot cannot be undone.
 *
 * @param allow.forRun - The names in `PHOEBE_ALLOW`.
 * @param allow.all - The names in `PHOEBE_ALLOW` and in the stack file.
 * @param etcdData - What etcd has answered, if `needsEtcdData`.
 */
export function goBackRemediesOf(
  changes: readonly RecordedChange[],
  systems: RunningSystems,
  allow: Record<"forRun" | "all", readonly string[]>,
  etcdData?: EtcdData,
): Remedy[] {
  if (changes.every(({ kind }) => kind === "reboot")) return [];
  const upgrades = listUpgrades(changes, systems);
  const heldByEtcd = upgrades.filter((each) => mayUpgradeEtcd(each) && !canUndo(each, etcdData));
  const supportsKubernetes = (talosVersion: string) =>
    upgrades.every(
      ({ kind, to }) => kind !== "kubernetes" || !findIncompatibility(talosVersion, to),
    );
  const revertible = upgrades.filter(
    (each) => canUndo(each, etcdData) && (!isMinorOfTalos(each) || supportsKubernetes(each.from)),
  );

  const previous = Object.fromEntries(
    revertible.map(({ kind, from }) => [versionKeys[kind], from]),
  );
  const pinned = previous.talosVersion ? heldByEtcd : [];
  const version = sortVersions(pinned.map(({ to }) => to)).at(-1);
  const running = [...new Set(revertible.map(({ to }) => to))];
  const needed = running.map((each) => `downgrade/${each}`);
  const goBack: Remedy = {
    action: "go-back",
    running,
    previous,
    ...(version && { kept: { version, hostnames: pinned.map(({ hostname }) => hostname) } }),
    allow: [...allow.forRun, ...needed.filter((name) => !allow.all.includes(name))],
    isPartial: revertible.length + pinned.length < upgrades.length,
  };
  if (!goBack.isPartial) return [goBack];

  const schematicOf = ([id = ""]: readonly string[]) => parseImageId(id).schematicId;
  const hasOtherEdit =
    revertible.length > 0 ||
    changes.some(
      ({ kind, replaced, set }) =>
        kind === "config" || (kind === "upgrade" && schematicOf(replaced) !== schematicOf(set)),
    );
  return [{ action: "fix", because: "minor version" }, ...(hasOtherEdit ? [goBack] : [])];
}
