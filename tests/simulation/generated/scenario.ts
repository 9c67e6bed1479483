/** Random test scenarios for the simulated cluster: their types and their fast-check generator. */
import * as fc from "fast-check";
import { type ClusterFault, clusterFaults } from "../model/cluster.ts";
import { type MachineFault, machineFaults } from "../model/machine.ts";
import { brokenReleases, type PatchName } from "../model/machine-config.ts";
import type { StorageKind } from "../model/storage.ts";
import type { ReleaseEdit } from "../support/releases.ts";

/** Patches that a healthy cluster accepts. */
export const goodPatches: PatchName[] = [
  "needsReboot",
  "kubelet",
  "apiServer",
  "network",
  "etcd",
  "label",
  "sysctl",
  "secretAnnotation",
  "taint",
  "volume",
];
/** Patches that the plan must refuse on a running cluster. */
export const forbiddenPatches: PatchName[] = ["podSubnet", "serviceAccountKey", "removeVirtualIp"];
/** Patches with which a node looks healthy at first, or only its pods or its replica fail. */
export const harmfulPatches: PatchName[] = [
  "kubeletDiesSoon",
  "kubeletDiesLate",
  "breakPods",
  "breakPodsLive",
  "breakPodsAtBoot",
  "breakReplication",
];
/** Patches that Talos rejects, that break a node, or that have no effect. */
export const badPatches: PatchName[] = [
  "crashApiServer",
  "crashKubelet",
  "crashEtcd",
  "haltBoot",
  "lockOut",
  "auditTypo",
  "etcdFirewall",
  "blackholeRoute",
  "rejected",
  "rejectedReboot",
  "unknownSysctl",
  "unknownModule",
  "unmatchedVolume",
];

/** A change to the user's files. `node` is an index that wraps around. */
export type Edit =
  /** Adds a patch, or removes it if it is there. */
  | { type: "patch"; patch: PatchName; node: number | "all" }
  | { type: "talos" | "kubernetes"; version: string }
  /** Sets the Talos version in a node's entry, or removes it if there is one. */
  | { type: "canary"; version: string; node: number }
  /** Toggles a node's `paused`, or increments its `generation`, which permits a reinstall. */
  | { type: "pause" | "raiseGeneration"; node: number }
  /** Adds a control plane node ("c") or a worker ("w"). A used machine has Talos installed. */
  | { type: "addNode"; prefix: "c" | "w"; isUsed: boolean }
  /** `revert` goes back to the initial patches and versions. */
  | { type: "schematic" | "revert" };

/** An external event. A fault without `seconds` lasts until the last round has ended. */
export type Incident =
  | { type: "fault"; fault: MachineFault; node: number; seconds?: number }
  | { type: "clusterFault"; fault: ClusterFault; seconds?: number }
  | { type: "drift"; patch: PatchName; node: number; isStaged: boolean }
  | { type: "wipe" | "powerCut" | "upgradeByHand" | "cordon"; node: number }
  /** Deletes Pulumi's state, or kills the running command. */
  | { type: "losePulumiState" | "kill" }
  /** A second user runs `pulumi up` concurrently. */
  | { type: "concurrentUp"; edit?: Edit };

/** An incident at the nth Talos or Kubernetes API call of a run. */
export interface Interruption {
  readonly moment: "before" | "after";
  /** Which calls are counted: all, those that write anything, or those that change a machine. */
  readonly counts: "calls" | "writes" | "changes";
  readonly nth: number;
  readonly incident: Incident;
}

/** `phoebe reboot` for these nodes, or for all if there are none. */
export interface Reboot {
  readonly reboot: readonly number[];
}

/** Data on the machines. Only a detached Longhorn volume is on more than the first of `nodes`. */
export interface Volume {
  readonly kind: "local" | "detached" | "unknown" | "onSecondDisk";
  readonly nodes: readonly number[];
}

/**
 * A command that erases disks. `remove`, `removeLost` and `reinstall` concern the `node`.
 * `replace` is `restore --replace` on the cluster as it is.
 */
export interface Wipe {
  readonly type: "remove" | "removeLost" | "reinstall" | "reset" | "restore" | "replace";
  readonly node: number;
  /** These are added first. */
  readonly volumes: readonly Volume[];
  /** How much of the data at stake the user names. */
  readonly consent: "none" | "some" | "all";
  /** Whether the second disk becomes /dev/sda on a machine whose system disk has failed. */
  readonly renamesDisks: boolean;
}

/** Edits and incidents, a pause, and then one command that may be interrupted. */
export interface Round {
  readonly edits: readonly Edit[];
  readonly incidents: readonly Incident[];
  readonly waitSeconds: number;
  readonly command: "up" | Reboot | Wipe;
  /** Whether `PHOEBE_ALLOW` names every version that runs when `up` starts. */
  readonly allowsDowngrade: boolean;
  readonly interruptions: readonly Interruption[];
}

/**
 * An initial cluster and the rounds to run on it. `seed` determines all timing. In `start`, an
 * "unmanaged" cluster was created without phoebe, "new" machines have empty disks, and "used"
 * machines have Talos installed but no config.
 */
export interface Scenario {
  readonly controlPlane: number;
  readonly workers: number;
  readonly storage: StorageKind;
  readonly start: "running" | "unmanaged" | "new" | "used";
  /** Whether the only key of the second disks is locked to STATE. */
  readonly locksSecondDisks: boolean;
  readonly allowQuorumLoss: boolean;
  readonly maxUnavailableWorkers: number;
  /** Whether the stack has a check that fails during the fault `backupRunning`. */
  readonly hasHealthCheck?: boolean;
  /** Whether a storage driver that phoebe does not know holds a volume. */
  readonly hasUnknownDriver?: boolean;
  /**
   * Whether the user exports the skips that an error advises, and forgets to unset them. Those of
   * the lease, halt and etcd gates are left out, because they permit damage that lasts.
   */
  readonly followsAdvice?: boolean;
  /** Whether skips from earlier repairs of all nodes are still exported. */
  readonly hasOldSkips?: boolean;
  readonly rounds: readonly Round[];
  /** Whether the user finally declares the initial versions again. */
  readonly revertsAtEnd: boolean;
  readonly seed: number;
  /** The edit of a release in each round. A cluster that does not run yet gets no releases. */
  readonly releaseEdits?: readonly (ReleaseEdit | undefined)[];
  /** Whether the user takes any remedy of a stop at once, before the faults end. */
  readonly isHasty?: boolean;
  /** Whether the cluster starts at Talos 1.15, to which the versions in its edits then move. */
  readonly startsAtNewTalos?: boolean;
}

/** Counts one event by name, so that a test can check which situations the scenarios covered. */
export type Tally = (what: string, count?: number) => void;

const pick = fc.constantFrom;
const record = <T>(model: { [K in keyof T]: fc.Arbitrary<T[K]> }) =>
  fc.record(model, { noNullPrototype: true });
const weighted = <T>(...choices: [number, fc.Arbitrary<T>][]) =>
  fc.oneof(
    { withCrossShrink: true },
    ...choices.map(([weight, arbitrary]) => ({ weight, arbitrary })),
  );

const node = fc.nat(7);
const seconds = pick(undefined, 5, 30, 200);
const patchOf = (names: PatchName[]) =>
  record({ type: pick("patch"), patch: pick(...names), node: fc.oneof(node, pick("all")) });

// Clusters start at Talos v1.14.1 and Kubernetes v1.35.1. The last choice has forbidden edits.
const edit = weighted<Edit>(
  [3, patchOf(["needsReboot"])],
  [6, patchOf(goodPatches)],
  [5, patchOf(badPatches)],
  [2, patchOf(harmfulPatches)],
  [3, record({ type: pick("talos"), version: pick("v1.14.2", "v1.15.0") })],
  [3, record({ type: pick("kubernetes"), version: pick("v1.35.2", "v1.36.0") })],
  [1, record({ type: pick("kubernetes"), version: pick(...Object.values(brokenReleases)) })],
  [1, record({ type: pick("talos"), version: pick("v1.14.0") })],
  [1, record({ type: pick("kubernetes"), version: pick("v1.35.0") })],
  [2, record({ type: pick("revert", "revert", "schematic") })],
  [2, record({ type: pick("canary"), version: pick("v1.14.2", "v1.15.0"), node })],
  [3, record({ type: pick("pause", "pause", "raiseGeneration"), node })],
  [1, record({ type: pick("addNode"), prefix: pick("w", "c"), isUsed: fc.boolean() })],
  [
    1,
    fc.oneof(
      patchOf(forbiddenPatches),
      record({ type: pick("talos"), version: pick("v1.13.0", "v1.17.0") }),
      record({ type: pick("kubernetes"), version: pick("v1.34.0", "v1.37.0") }),
    ),
  ],
);

const fault = weighted<Incident>(
  [6, record({ type: pick("fault"), fault: pick(...machineFaults), node, seconds })],
  [1, record({ type: pick("fault"), fault: pick("etcdDown"), node, seconds })],
  [3, record({ type: pick("clusterFault"), fault: pick(...clusterFaults), seconds })],
  [1, record({ type: pick("clusterFault"), fault: pick("backupRunning"), seconds })],
  [1, record({ type: pick("powerCut", "wipe"), node })],
);

const driftPatch = pick<PatchName>(
  "label",
  "undeclaredSecret",
  "needsReboot",
  "volume",
  "crashApiServer",
);
const betweenRuns = weighted<Incident>(
  [8, fault],
  [3, record({ type: pick("drift"), patch: driftPatch, node, isStaged: fc.boolean() })],
  [3, record({ type: pick("wipe", "upgradeByHand", "cordon"), node })],
  [1, record({ type: pick("losePulumiState") })],
);

const duringRun = weighted<Incident>(
  [6, record({ type: pick("kill") })],
  [8, fault],
  [1, record({ type: pick("powerCut"), node })],
  [
    1,
    record({
      type: pick("drift"),
      patch: pick<PatchName>("label", "undeclaredSecret"),
      node,
      isStaged: fc.boolean(),
    }),
  ],
  [3, record({ type: pick("concurrentUp"), edit: fc.oneof(pick(undefined), edit) })],
);

const interruptionAt = (counts: Interruption["counts"], max: number) =>
  record({
    moment: pick("after", "before"),
    counts: pick(counts),
    nth: fc.nat(max),
    incident: duringRun,
  });

const volume = record<Volume>({
  kind: pick("detached", "detached", "local", "unknown", "onSecondDisk"),
  nodes: fc.array(pick(0, 0, 1, 2), { minLength: 1, maxLength: 3 }),
});

const wipe = record<Wipe>({
  type: pick(
    "remove",
    "remove",
    "remove",
    "removeLost",
    "reinstall",
    "reset",
    "restore",
    "replace",
    "restore",
  ),
  node,
  volumes: fc.array(volume, { maxLength: 3 }),
  consent: pick("all", "all", "some", "none"),
  renamesDisks: fc.boolean(),
});

const round = record<Round>({
  edits: fc.array(edit, { maxLength: 3 }),
  incidents: fc.array(betweenRuns, { maxLength: 2 }),
  waitSeconds: pick(120, 0, 10, 4000),
  command: weighted<Round["command"]>(
    [7, pick("up")],
    [1, record({ reboot: fc.array(node, { maxLength: 2 }) })],
    [2, wipe],
  ),
  allowsDowngrade: fc.boolean(),
  interruptions: fc.array(
    fc.oneof(
      interruptionAt("changes", 5),
      interruptionAt("writes", 25),
      interruptionAt("calls", 150),
      interruptionAt("calls", 1500),
    ),
    { maxLength: 3 },
  ),
});

/** The fast-check generator of edits of releases. Half of them do damage. */
export const releaseEdits = record<ReleaseEdit>({
  release: pick("cilium", "cilium", "dns"),
  chart: pick("harmless", "harmless", "crashing", "silent"),
});

/** The fast-check generator of scenarios. */
export const scenarios = record<Scenario>({
  controlPlane: fc.nat(9).map((index) => [1, 1, 1, 2, 3, 3, 3, 3, 4, 5][index] as number),
  workers: fc.nat(3),
  storage: pick("none", "none", "longhorn", "ceph"),
  start: weighted<Scenario["start"]>([4, pick("running")], [1, pick("new", "used", "unmanaged")]),
  locksSecondDisks: pick(false, false, false, true),
  allowQuorumLoss: fc.boolean(),
  maxUnavailableWorkers: pick(1, 2),
  hasHealthCheck: pick(false, false, true),
  hasUnknownDriver: pick(false, false, true),
  followsAdvice: fc.boolean(),
  hasOldSkips: pick(false, false, false, true),
  rounds: fc.array(round, { minLength: 1, maxLength: 3 }),
  revertsAtEnd: fc.boolean(),
  seed: fc.noShrink(fc.nat(9999)),
  releaseEdits: fc.array(fc.oneof(pick(undefined), releaseEdits), { maxLength: 2 }),
  isHasty: fc.boolean(),
  startsAtNewTalos: pick(false, false, true),
});
