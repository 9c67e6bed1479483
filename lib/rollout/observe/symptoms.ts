/**
 * Reads what the diagnosis (plan/diagnosis.ts) needs besides the nodes' states. These faults can hide
 * behind Ready nodes that match their declaration, so they are read even if a run has no work.
 */

import pMap from "p-map";
import type { EtcdMember } from "../../clients/talos/api.ts";
import {
  findIneffectiveSettings,
  type IneffectiveSetting,
  osSettingKindsIn,
} from "../../machine-config/os-settings.ts";
import { isFailing } from "../model/conditions.ts";
import type { ReadContext } from "../model/context.ts";
import { type Declared, isControlPlane } from "../model/declared.ts";
import { orUnknown } from "../model/wait.ts";
import { alarmIn, type EtcdAlarm, readEtcdStatus } from "./etcd.ts";
import { etcdServiceIn } from "./etcd-rules.ts";
import { mayHaveJoined, type Observed } from "./observe.ts";
import { type RunningNode, runningNodes } from "./running.ts";

/** A request that fails adds no symptom. */
export interface Symptoms {
  /** Only read while the Kubernetes API is ready. */
  readonly etcdMembers?: readonly EtcdMember[];
  readonly alarm?: EtcdAlarm;
  /** Whether a member of etcd, or a ready API server, has shown that etcd has quorum. */
  readonly hasLeader: boolean;
  /** The hostnames of the nodes whose etcd runs without a leader, and is not just starting. */
  readonly leaderless: readonly string[];
  /** The declared volumes that are not ready, by hostname. Their errors may quote a secret. */
  readonly volumes: ReadonlyMap<string, readonly IneffectiveSetting[]>;
}

/** How long etcd may take to find its peers. After a power cut, real Talos has needed 65 s. */
const etcdStartSeconds = 120;

/** Asks only the nodes that have answered, and that may be part of a cluster. */
export async function readSymptoms(
  context: ReadContext,
  declared: Declared,
  observed: Observed,
): Promise<Symptoms> {
  const joined = runningNodes(declared, observed).filter(({ observedNode }) =>
    mayHaveJoined(observedNode),
  );
  const members = joined.filter(({ node }) => isControlPlane(node));
  const { api } = observed;
  const [etcd, volumes] = await Promise.all([
    api.state === "ready"
      ? readWorkingEtcd(
          context,
          members.find(({ node }) => !api.unready?.includes(node.hostname)),
        )
      : readEachMember(context, members),
    pMap(joined, async (each) => [each.node.hostname, await readVolumes(context, each)] as const, {
      concurrency: 8,
    }),
  ]);
  return { ...etcd, volumes: new Map(volumes) };
}

/** Asks a single member, because each member of a quorum knows all members and alarms. */
async function readWorkingEtcd(context: ReadContext, member: RunningNode | undefined) {
  const [etcdMembers, status] = await Promise.all([
    member && orUnknown(context.talos.etcdMembers(member.node.address)),
    member && readEtcdStatus(context, member.node),
  ]);
  return { etcdMembers, alarm: alarmIn([status]), hasLeader: true, leaderless: [] };
}

async function readEachMember(context: ReadContext, members: readonly RunningNode[]) {
  const read = async ({ node, observedNode: { details } }: RunningNode) => {
    const now = context.clusterClock.now();
    const [status, services = [], starts] = await Promise.all([
      readEtcdStatus(context, node),
      orUnknown(context.talos.services(node.address)),
      orUnknown(context.talos.serviceStarts(node.address)),
    ]);
    const { state, failing, failingSeconds = 0 } = etcdServiceIn(services);
    const hasBooted = !isFailing(details?.conditions ?? [], "MachineRunning");
    // An etcd that has started without quorum answers no request, and its node keeps booting.
    const seconds = hasBooted ? failingSeconds : now - Date.parse(starts?.etcd ?? "") / 1000;
    const isStuck = state === "Running" && failing && seconds >= etcdStartSeconds;
    const isLeaderless = !status?.leaderId && ((status && hasBooted) || isStuck);
    return { status, leaderless: isLeaderless ? [node.hostname] : [] };
  };
  const answers = await Promise.all(members.map(read));
  return {
    alarm: alarmIn(answers.map(({ status }) => status)),
    hasLeader: answers.some(({ status }) => status?.leaderId),
    leaderless: answers.flatMap(({ leaderless }) => leaderless),
  };
}

async function readVolumes({ talos }: ReadContext, { node, observedNode }: RunningNode) {
  const { active } = observedNode;
  if (node.paused || !osSettingKindsIn(active).includes("volume")) return [];
  const status = await orUnknown(talos.osSettings(node.address, ["volume"]));
  return status ? findIneffectiveSettings(active, status) : [];
}
