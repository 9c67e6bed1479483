/**
 * Decides whether a node's faults may be caused by another node.
 *
 * For example, a firewall rule on cp1 can cut w1 off from DNS or the API servers. w1 then fails its
 * checks, but neither waiting nor rolling w1 back helps. Callers use the answer to end a wait early,
 * to postpone w1's verdict until cp1 is repaired, and to advise on the right node.
 */

import { whileNodesDiffer } from "../../config/overrides.ts";
import {
  type Condition,
  type ConditionType,
  hostnameIn,
  isFailing,
  isProbe,
} from "../model/conditions.ts";
import type { Stop } from "../stop/stop.ts";

/** The probes that send packets to or from a node's pods, or to its kubelet. */
const trafficProbes: readonly ConditionType[] = [
  "PodReachable",
  "NamesResolve",
  "ExternalNamesResolve",
  "EgressWorks",
  "KubeletAnswers",
];

/** The tests that open a new connection to or from another node. */
const connectionTests: readonly ConditionType[] = [
  ...trafficProbes,
  "EtcdLinkOpen",
  "EndpointAnswers",
];

/** The probes that call a registry or a time server. That server, or its DNS, may be a pod. */
const serverProbes: readonly ConditionType[] = ["ImagePulls", "TimeServerAnswers"];

/** The conditions that fail along with almost any other fault, and so point to no cause. */
const generalConditions: readonly ConditionType[] = [
  "ControllerHealthy",
  "MachineRunning",
  "EtcdMemberHealthy",
];

/** The conditions that are read from what the node's kubelet has reported to Kubernetes. */
const kubeletReports: readonly ConditionType[] = [
  "NodeRegistered",
  "KubeletCurrent",
  "StaticPodReady",
];

/**
 * Whether another node may be the cause of all of one node's faults. That needs two things:
 *
 * - At least one fault suggests that the node is cut off from other nodes.
 * - No fault belongs to the node alone, as a stopped kubelet or a missing disk does.
 */
export function mayComeFromOtherNode(faults: readonly Condition[]): boolean {
  const causes = withoutSideEffects(faults);
  const hasOwnFault = causes.some(
    (fault) => !suggestsCutOff(fault) && !serverProbes.includes(fault.type),
  );
  return causes.some(suggestsCutOff) && !hasOwnFault;
}

/**
 * Says what is cut off, so that a stop can give the right advice.
 *
 * @param faults - The faults of one or more nodes.
 * @returns `traffic` if the nodes work, and only traffic probes fail. `node` if a node may be cut
 *   off, and something else fails too. Undefined if every node's faults are its own.
 */
export function cutOffOf(faults: readonly Condition[]): Stop["cutOff"] {
  const faultsByNode = Map.groupBy(faults, ({ subject }) => hostnameIn(subject));
  const mayAnyNodeBeCutOff = [...faultsByNode.values()].some(mayComeFromOtherNode);
  if (!mayAnyNodeBeCutOff) return undefined;
  return faults.every(isTrafficProbe) ? "traffic" : "node";
}

/**
 * Returns the faults of one node that can show where the cause lies. If all of the faults are side
 * effects, it returns them all, so that a failing node never looks healthy.
 */
export function withoutSideEffects(faults: readonly Condition[]): readonly Condition[] {
  const causes = faults.filter((fault) => !provesNothing(fault) && !followsFrom(faults, fault));
  return causes.length > 0 ? causes : faults;
}

/**
 * Drops the failed traffic probes if the user's overrides say that traffic may fail while only some
 * nodes have the change. After the last node, those probes are required in any case.
 */
export function withoutTransitional<T extends Condition>(
  faults: readonly T[],
  allow: readonly string[],
): T[] {
  const mayTrafficFail = allow.includes(whileNodesDiffer);
  return faults.filter((fault) => !(mayTrafficFail && isTrafficProbe(fault)));
}

/** Whether a condition is the result of opening a new connection to or from another node. */
export const isConnectionTest = ({ type }: Condition): boolean => connectionTests.includes(type);

/** Whether a service has only just failed its health check, as happens on a busy node. */
export const isSingleFailedCheck = ({ reason }: Condition): boolean => reason === "JustFailed";

const isTrafficProbe = ({ type }: Condition): boolean => trafficProbes.includes(type);

/** Whether a fault is what a node shows when it cannot reach other nodes. */
function suggestsCutOff(fault: Condition): boolean {
  if (fault.status !== "False") return false;
  return isConnectionTest(fault) || fault.type === "NodeReady" || isEtcdFailingWithoutCrash(fault);
}

/** An etcd member that cannot reach its peers is unhealthy, but keeps running. */
function isEtcdFailingWithoutCrash({ subject, type, reason }: Condition): boolean {
  const hasCrashed = type === "ComponentsStart" || reason === "Exited";
  return subject.part === "etcd" && !hasCrashed;
}

/** Whether a fault says nothing about where its cause lies, whatever else fails. */
function provesNothing(fault: Condition): boolean {
  const isProbeWithoutResult = isProbe(fault) && fault.status === "Unknown";
  return (
    isProbeWithoutResult || isSingleFailedCheck(fault) || generalConditions.includes(fault.type)
  );
}

/** Whether `fault` is to be expected on a node that has these faults. */
function followsFrom(faults: readonly Condition[], fault: Condition): boolean {
  const isKubeletReport = kubeletReports.includes(fault.type);
  const isControlPlanePod = fault.subject.part?.startsWith("kube-") ?? false;
  // Without etcd, the control plane's pods fail, and the kubelet has no API server to report to.
  if (faults.some(isEtcdFailingWithoutCrash)) return isControlPlanePod || isKubeletReport;
  // The reports of a NotReady node's kubelet are out of date.
  return isFailing(faults, "NodeReady") && isKubeletReport;
}
