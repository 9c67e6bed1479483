/** Compares faults with earlier ones, and with those that the user accepts. */

import type { Severities } from "../model/baseline.ts";
import type { Condition, KnownFault } from "../model/conditions.ts";
import { isEssential, isExtension, unmet } from "../model/conditions.ts";
import { digestOf } from "./workloads.ts";

/**
 * Identifies a fault. A service that keeps restarting shows another fault at each reading, so all
 * conditions of an inessential part of a node share one key.
 */
export function keyOf(fault: KnownFault): string {
  const { kind, name, part } = fault.subject;
  const isMinorPart = kind === "node" && part !== undefined && !isEssential(fault);
  return digestOf([kind, name, part, isMinorPart ? "" : fault.type]);
}

const severityOf = ({ status, count = 1 }: KnownFault) =>
  ({ True: 0, Unknown: 0.5, False: count })[status];

/** Reduces faults to what `worseThan` needs. */
export const severitiesOf = (faults: readonly KnownFault[]): Severities =>
  Object.fromEntries(
    faults
      .toSorted((a, b) => severityOf(a) - severityOf(b))
      .map((fault) => [keyOf(fault), severityOf(fault)]),
  );

/** The conditions that are not True, and are not among the known ones or are worse than there. */
export const worseThan = <T extends Condition>(known: Severities, conditions: readonly T[]) =>
  unmet(conditions).filter((current) => severityOf(current) > (known[keyOf(current)] ?? 0));

/**
 * The name by which `PHOEBE_ACCEPT_REGRESSIONS` accepts a condition, such as `node/w1/kubelet`,
 * `deployment/media/plex` or `ceph/rook-ceph/rook-ceph/PG_DEGRADED`.
 */
export function regressionName({ subject: { kind, name, part } }: KnownFault): string {
  const prefix = kind === "node" ? "node" : kind === "etcd member" && "etcd";
  return [prefix, name.toLowerCase(), part]
    .filter(Boolean)
    .join("/")
    .replace(/[^\w./-]+/g, "-");
}

/** Leaves out the conditions that the user accepts. */
export const withoutAccepted = <T extends Condition>(
  conditions: readonly T[],
  accepted: readonly string[] = [],
) => conditions.filter((fault) => !accepted.includes(regressionName(fault)));

/**
 * Whether a condition may fail between a node's upgrade and its config change. A new extension's
 * service waits for its config, and a controller may fail at a kernel module that the new config no
 * longer loads.
 */
export const mayAwaitConfig = ({ subject, type }: Condition) =>
  type === "ControllerHealthy" || isExtension(subject.part);
