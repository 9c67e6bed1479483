/**
 * What a node was like right before a change. It decides whether the change passes verification
 * (health/verification.ts), and whether it is rolled back (health/rollback.ts). It is kept in the
 * Node's pending change, or in memory if there is no Kubernetes API.
 */

import { areStrings, type ConditionType, isKnownFault, type KnownFault } from "./conditions.ts";

/** One reading of a node. It holds no secrets. */
export interface NodeReading {
  readonly bootId: string;
  /** Identifies the config that was active (`stateIdOf`). Empty once the node has another image. */
  readonly configId: string;
  readonly faults: readonly KnownFault[];
  /** The parts of the node that the change edits, such as a volume. No old fault excuses them. */
  readonly edited?: readonly string[];
  readonly isNew?: true;
  /** What must be back after the reboot. Only read before a Ready node reboots. */
  readonly hardware?: Hardware;
  /** Absent if the change cannot affect the network. */
  readonly etcdLinks?: readonly EtcdLink[];
  /** The probes that passed (actions/probes.ts). Absent if the change is harmless. */
  readonly probes?: readonly ConditionType[];
}

/** The parts of a machine that a reboot can lose. */
export interface Hardware {
  /** Descriptions by WWID or serial number. */
  readonly disks: Readonly<Record<string, string>>;
  /** The names in the Node's `allocatable`: GPUs, hugepages and so on. */
  readonly resources: readonly string[];
}

/** One direction between two control plane nodes, by hostname. */
export interface EtcdLink {
  readonly from: string;
  readonly to: string;
  /**
   * `unknown` is the state if etcd does not listen on the address of the Node, for example, and
   * `untested` if the API server could not be asked.
   */
  readonly state: "open" | "blocked" | "unknown" | "untested";
}

/** Stands for the reading of a node that was just installed. */
export const newNodeReading: NodeReading = {
  isNew: true,
  bootId: "",
  configId: "",
  faults: [],
  etcdLinks: [],
};

/** Whether a stored value has the shape of a reading. It may throw a `TypeError` instead. */
export function isNodeReading(reading: NodeReading) {
  const { bootId, configId, faults, hardware, edited = [], etcdLinks = [], probes = [] } = reading;
  return (
    areStrings([bootId, configId]) &&
    areStrings(edited) &&
    areStrings(probes) &&
    faults.every(isKnownFault) &&
    etcdLinks.every(({ from, to, state }) => areStrings([from, to, state])) &&
    (hardware === undefined ||
      [Object.values(hardware.disks), hardware.resources].every(areStrings))
  );
}
