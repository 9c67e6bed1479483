/**
 * What the error of a halt says: what the rollout has changed, and the ways out. The callers in
 * gates/baseline/ read the facts from the cluster.
 */

import type { SystemState } from "../../clients/talos/api.ts";
import { whileNodesDiffer } from "../../config/overrides.ts";
import { controlPlaneVersionsIn, versionIn } from "../../machine-config/kubernetes-versions.ts";
import { roleIn } from "../../machine-config/parse.ts";
import { type EtcdData, wayBackOf } from "../../machine-config/way-back.ts";
import { commandLine } from "../../util/command-line.ts";
import { isObjectName } from "../../util/object-names.ts";
import { abbreviate } from "../../util/strings.ts";
import {
  findIncompatibility,
  isMinorDowngrade,
  isOlder,
  sortVersions,
} from "../../util/versions.ts";
import { cutOffOf } from "../health/between-nodes.ts";
import { describeFault } from "../health/facts.ts";
import { allowFaults } from "../health/faults.ts";
import {
  type Baseline,
  findRelease,
  haltedNodesIn,
  isEdit,
  isReverted,
  precedesEdit,
  type RecordedChange,
  releasesIn,
} from "../model/baseline.ts";
import { hostnamesIn, isEssential } from "../model/conditions.ts";
import { allowedIn, type Context } from "../model/context.ts";
import { hostnamesOf } from "../model/declared.ts";
import { parseImageId } from "../model/node-state.ts";
import { allowForRun } from "../stop/override-remedies.ts";
import { command, edit, type Remedy, type Revert, repair, undoReleases } from "../stop/remedy.ts";
import type { NodeChanged, Stop } from "../stop/stop.ts";
import { placesOf } from "./compared.ts";
import { type Damage, firstAdviceFor, type Regression } from "./regressions.ts";
import { onlyChangesVersions, replacedVersionsOf } from "./reverts.ts";

/** What each changed node runs now, by hostname. A node that did not answer is missing. */
export type RunningSystems = ReadonlyMap<string, SystemState>;

/**
 * Lists the changes that have reached their nodes. The manifests of a Kubernetes upgrade are recorded
 * for the whole control plane, and are listed only for the nodes whose config has the new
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

export const describeDamage = (damage: Damage) =>
  `${damage.hostnames.join(", ")} became unhealthy during this rollout: ${describeFault(damage)}`;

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

/**
 * Returns the ways out of a halt: to go back or fix, to wait, to pause a node, and to override.
 *
 * @param stalled - The regressions that make no progress.
 * @param goBack - The advice on how to take the nodes back.
 */
export function adviseOnHalt(
  { overrides: { allow }, clusterClock, cluster }: Context,
  baseline: Baseline | undefined,
  stalled: readonly Regression[],
  goBack: readonly Remedy[] | "already undone",
): Remedy[] {
  const releases = releasesIn(baseline);
  const ofReleases = releases.length > 0 ? [undoReleases(releases, allow)] : [];
  const ofNodes = goBack === "already undone" ? [] : goBack;
  const isAllUndone = goBack === "already undone" && releases.length === 0;
  const remedies: Remedy[] = isAllUndone
    ? [{ action: "fix", because: "already undone" }]
    : remediesAgainst(stalled, [...ofReleases, ...ofNodes]);

  // Advise waiting only for pods that have been starting for less than two node timeouts. By the
  // end of the next run, that time has passed, so the advice is not repeated.
  const isStarting = ({ startingSince: since }: Regression) =>
    since !== undefined && clusterClock.now() - since < 2 * cluster.nodeTimeoutSeconds;
  // A pod without a node may be waiting for a starting pod, such as the plugin of its device.
  const onlyLacksNode = (each: Regression) => each.hasUnscheduledPod && !each.hostnames?.length;
  if (stalled.some(isStarting) && stalled.every((each) => isStarting(each) || onlyLacksNode(each)))
    remedies.push({ action: "wait", limit: "phoebe:nodeTimeout" });

  const broken = hostnamesIn(stalled.filter((each) => isEssential(each) && !each.unseen));
  if (broken.length > 0) remedies.push({ action: "pause", hostnames: broken });
  return [...remedies, ...stalled.flatMap(adviseOnUnseen), ...allowFaults(stalled, allow)];
}

/** Returns the advice that lets the next run see whether a failure is cured. */
function adviseOnUnseen({ unseen, reason, hostnames = [], subject }: Regression): Remedy[] {
  const places = hostnames.join(" or ");
  switch (unseen) {
    case "paused":
      return [{ action: "unpause", hostnames }];
    case "moved":
      return [
        repair(
          `To test ${subject.part} again, get one of its pods onto ${places}, and run this again.`,
        ),
      ];
    case "untestable":
      // A node that does not answer has advice of its own.
      if (reason === "RequestFailed") return [];
      return [
        repair(`To repeat the check, let a test pod run on ${subject.name}, and run this again.`),
      ];
    default:
      return [];
  }
}

/** Returns the advice to go back or to fix. A fix with `because` is shown before going back. */
export function remediesAgainst(
  regressions: readonly Regression[],
  goBack: readonly Remedy[],
): Remedy[] {
  if (firstAdviceFor(regressions) === "go back") return [...goBack, { action: "fix" }];
  // If no LoadBalancer Service answers, this computer may have lost its route to them.
  const isCutOff = regressions.some(({ reason }) => reason === "NoneAnswers");
  return [...goBack, { action: "fix", because: isCutOff ? "this computer" : "other cause" }];
}

// How to go back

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
      // Use the node's first change: a later one may have replaced a version that was already
      // broken.
      const replacedBy = (change: RecordedChange) => {
        if (kind === "kubernetes") return replacedVersionsOf(change);
        const images = change.kind === "upgrade" ? change.replaced : [];
        return images.map((id) => parseImageId(id).talosVersion);
      };
      const own = changes.filter((each) => each.hostname === hostname);
      const replaced = sortVersions(own.map(replacedBy).find(({ length }) => length > 0) ?? []);
      const running = kind === "upgrade" ? [talosVersion] : kubernetesVersionsIn(active);
      return running.flatMap((to) =>
        replaced
          .filter((from) => isOlder(from, to))
          .map((from) => ({ hostname, kind, from, to, active })),
      );
    }),
  );
}

const kubernetesVersionsIn = (config: string): string[] =>
  sortVersions([...controlPlaneVersionsIn([config]), versionIn(config, "kubelet") ?? []].flat());

const isMinorOfTalos = ({ kind, from, to }: Upgrade) =>
  kind === "upgrade" && isMinorDowngrade(to, from);

const mayUpgradeEtcd = (upgrade: Upgrade) =>
  isMinorOfTalos(upgrade) && roleIn(upgrade.active) === "controlplane";

/** Whether the way back depends on the format of etcd's data. */
export const needsEtcdData = (changes: readonly RecordedChange[], systems: RunningSystems) =>
  listUpgrades(changes, systems).some(mayUpgradeEtcd);

/**
 * Whether an upgrade can be taken back on its node:
 *
 * - `yes`.
 * - `only on workers`: etcd has converted this control plane node's data. The node has to keep its
 *   Talos, but the workers can go back beside it.
 * - `no`: a minor version of Kubernetes, or a Talos that could not run the new Kubernetes.
 */
function judgeWayBack(
  upgrade: Upgrade,
  all: readonly Upgrade[],
  etcdData: EtcdData | undefined,
): "yes" | "only on workers" | "no" {
  const { kind, from, to, active } = upgrade;
  const product = kind === "upgrade" ? "Talos" : "Kubernetes";
  const member = mayUpgradeEtcd(upgrade) ? { ...etcdData, configs: [active] } : undefined;
  if (wayBackOf({ product, running: to, declared: from }, member) !== "open")
    return member ? "only on workers" : "no";
  if (!isMinorOfTalos(upgrade)) return "yes";
  const ofKubernetes = all.filter((other) => other.kind === "kubernetes");
  return ofKubernetes.some((other) => findIncompatibility(from, other.to)) ? "no" : "yes";
}

/**
 * Returns the advice on how to undo a rollout. Empty if the rollout has only rebooted or installed
 * nodes, which cannot be undone.
 *
 * For example, c1 and w1 went from Talos v1.13.9 to v1.14.1, and etcd has converted its data. The
 * advice is then to declare v1.13.9 again, to allow `downgrade/v1.14.1`, and to keep v1.14.1 in
 * c1's entry.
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
  if (!changes.some(isEdit)) return [];
  const upgrades = listUpgrades(changes, systems);
  const { yes: revertible = [], "only on workers": ofControlPlane = [] } = Object.groupBy(
    upgrades,
    (each) => judgeWayBack(each, upgrades, etcdData),
  );

  // The versions to declare again, and the overrides that allow leaving the running ones.
  const previous = Object.fromEntries(
    revertible.map(({ kind, from }) => [versionKeys[kind], from]),
  );
  const running = [...new Set(revertible.map(({ to }) => to))];
  const overrides = running
    .map((version) => `downgrade/${version}`)
    .filter((name) => !allow.all.includes(name));
  // If the stack's Talos version goes back, these nodes need the newer one in their own entries.
  const kept = previous.talosVersion ? ofControlPlane : [];
  const keptVersion = sortVersions(kept.map(({ to }) => to)).at(-1);
  const goBack: Remedy = {
    action: "go-back",
    running,
    previous,
    ...(keptVersion && { kept: { version: keptVersion, hostnames: hostnamesOf(kept) } }),
    allow: [...allow.forRun, ...overrides],
    isPartial: revertible.length + kept.length < upgrades.length,
  };
  if (!goBack.isPartial) return [goBack];

  // A minor version has to stay, so a fix comes first. Going back only helps with the other edits.
  const hasOtherEdit = revertible.length > 0 || changes.some(changesConfigOrSchematic);
  return [{ action: "fix", because: "minor version" }, ...(hasOtherEdit ? [goBack] : [])];
}

function changesConfigOrSchematic(change: RecordedChange): boolean {
  const { kind, replaced, set } = change;
  if (kind === "config") return !onlyChangesVersions(change);
  const schematicOf = ([id = ""]: readonly string[]) => parseImageId(id).schematicId;
  return kind === "upgrade" && schematicOf(replaced) !== schematicOf(set);
}

/**
 * Adds to the advice to undo an edit the objects that the edit has created. Talos's objects are left
 * out, because they go back with the machine config.
 */
export function withNewObjects(baseline: Baseline | undefined, given: Remedy): Remedy {
  if (given.action !== "go-back" || !given.releases) return given;
  const releases = given.releases.filter((name) => !findRelease(baseline, name)?.isOfTalos);
  if (releases.length === 0) return { action: "fix" };
  const remedy = { ...given, releases };
  const newObjects = (baseline?.releases ?? [])
    .filter(({ name, templates }) => isObjectName(name) && templates.length === 0)
    .map(({ name }) => name)
    .filter((name) => remedy.releases?.includes(name));
  return newObjects.length > 0 ? { ...remedy, newObjects } : remedy;
}

// Advice for special cases

/**
 * Returns the advice for a revert that storage has stopped.
 *
 * @param next - The node whose turn it is.
 * @param failedOn - The nodes on which a copy is known to have failed.
 */
export function adviseRevert(
  next: string,
  failedOn: readonly string[],
  baseline: Baseline,
): Remedy[] {
  if (failedOn.length === 0) {
    return [
      repair(
        "Ask the storage system which copies are down (in Ceph: ceph osd tree down). If some " +
          `copies are down, and all are on ${next}, rebooting that node loses no data, and it is ` +
          "safe to continue anyway.",
      ),
    ];
  }
  const byNode = Map.groupBy(baseline.changes, ({ hostname }) => hostname);
  const isBack = (hostname: string) =>
    isReverted({ ...baseline, changes: byNode.get(hostname) ?? [] });
  const remaining = [...byNode.keys()].filter((hostname) => !isBack(hostname));
  const urgent = remaining.filter((hostname) => failedOn.includes(hostname));
  // Nodes go back newest first, so the nodes with the failed copies would never get their turn.
  if (urgent.length > 0 && !urgent.includes(next) && remaining.includes(next)) {
    const others = remaining.filter((hostname) => !urgent.includes(hostname));
    return [
      edit(
        `A copy has failed on ${abbreviate(urgent)}. To revert there first, set paused: true ` +
          `for ${others.join(", ")} during one run.`,
      ),
    ];
  }
  const stillFailing = [...new Set(failedOn)].filter(isBack);
  if (stillFailing.length === 0) return [];
  return [
    repair(
      `Going back on ${abbreviate(stillFailing)} has not repaired the copy there, so repair or ` +
        "replace that copy by hand. It is safe to continue only if all data has a working copy " +
        `on a node other than ${next}.`,
    ),
  ];
}

/** Returns a stop's remedies, without the advice to go back if the user has just followed it. */
export function withoutRepeatedUndo(context: Context, baseline: Baseline, stop: Stop): Remedy[] {
  // Ignore the nodes that the stop names, because an undo cannot reach a node that is down.
  const named = hostnamesOf(stop.nodes ?? []);
  const changes = baseline.changes.filter(({ hostname }) => !named.includes(hostname));
  // kube-proxy goes back after the nodes, so `isReverted` does not hold until then.
  const asksForDowngrade = baseline.changes.some(
    ({ kind, set }) => kind === "kubernetes" && allowedIn(context).includes(`downgrade/${set[0]}`),
  );
  const hasGoneBack = ({ running }: Revert) =>
    isReverted({ ...baseline, changes }) || (asksForDowngrade && running.length === 0);
  return (stop.remedies ?? []).flatMap((remedy): Remedy[] => {
    if (remedy.action !== "go-back" || remedy.releases) return [remedy];
    // The user cannot have followed advice whose overrides are still missing.
    if (!remedy.allow.every((name) => allowedIn(context).includes(name))) return [remedy];
    if (isReverted(baseline)) return [{ action: "fix", because: "already undone" }];
    if (!stop.undoing) return hasGoneBack(remedy) ? [] : [remedy];
    // This run was going back when it stopped.
    const instruction =
      "Going back may have caused this. To take the next node back all the same, run " +
      `${commandLine("up")} again.`;
    return stop.code === "halted" ? [command(instruction)] : [];
  });
}

/**
 * Offers the override that postpones the traffic probes until after the last node, if they may only
 * fail because some nodes have the change and others do not yet.
 */
export function adviseWhileNodesDiffer(
  { overrides }: Context,
  lastNode: string | undefined,
  stop: Stop,
  baseline?: Baseline,
): Remedy[] {
  const isLastNamed = hostnamesOf(stop.nodes ?? []).includes(lastNode ?? "");
  // At a halt, only a fix that has not helped yet may be waiting for the other nodes.
  const mayNeedOthers =
    stop.code === "halted" ? baseline?.changes.at(-1)?.earlierRegressions : !isLastNamed;
  return stop.cutOff === "traffic" && lastNode !== undefined && mayNeedOthers
    ? allowForRun([whileNodesDiffer], overrides.allow)
    : [];
}

/**
 * Returns the advice to run again, if the rollout has halted between a node's upgrade and its
 * config, and nothing points at another cause. The next run tries that config as the fix
 * (plan/repairs.ts), so the advice is given only at a node's first halt.
 */
export function adviseAwaitedConfig(
  baseline: Baseline,
  { remedies = [] }: Stop,
  hostnames: readonly string[],
): Remedy[] {
  // `minor version` only says that there is no way back. Any other `because` is about the cause.
  const hasOtherCause = remedies.some(
    (each) => each.action === "fix" && each.because && each.because !== "minor version",
  );
  const waiting = hostnames.filter(
    (hostname) => precedesEdit(baseline, hostname) && !haltedNodesIn(baseline).includes(hostname),
  );
  if (hasOtherCause || baseline.rolledBack || waiting.length === 0) return [];
  return [
    repair(
      `Your edit of the machine config has not reached ${abbreviate(waiting)} yet. If the new ` +
        `Talos needs that edit, run ${commandLine("up")} again, which applies it there first.`,
    ),
  ];
}
