/** Collects what `phoebe status` prints. */

import type { OpenedStack } from "../../lib/config/load.ts";
import { connectToObserve, type PlannedStack, planStack } from "../../lib/operations/plan-stack.ts";
import { type ClusterStatus, type NodeStatus, readStatus } from "../../lib/operations/status.ts";
import { verdictOnFlux } from "../../lib/releases/flux/observe.ts";
import type { Readiness } from "../../lib/releases/flux/readiness.ts";
import { type ReleaseStatus, readReleaseStatus } from "../../lib/releases/status.ts";
import { type LeaseHolder, readLeaseHolder } from "../../lib/rollout/gates/lease.ts";
import { allowedIn, type SnapshotStore } from "../../lib/rollout/model/context.ts";
import { orUnknown } from "../../lib/rollout/model/wait.ts";

/** What the stack file says about a node's part in a rollout. */
interface RolloutSettings {
  readonly declaredTalosVersion: string;
  /** Whether rollouts skip the node. */
  readonly paused: boolean;
  /** Whether its entry declares another Talos version than the stack. */
  readonly canary: boolean;
}

/** The output of `phoebe status --json`. It holds no secrets. */
export interface StackStatus extends Omit<ClusterStatus, "plan"> {
  /** Undefined if phoebe cannot read its own data in the cluster, on which the plan depends. */
  readonly plan: ClusterStatus["plan"] | undefined;
  readonly clusterName: string;
  readonly nodes: readonly (NodeStatus & RolloutSettings)[];
  readonly releases: readonly ReleaseStatus[];
  /** The state of each object that tells Flux what to sync. */
  readonly flux: readonly Readiness[];
  readonly snapshot: ReturnType<SnapshotStore["newest"]>;
  /** Undefined if the lease is free, or could not be read. */
  readonly lease: LeaseHolder | undefined;
}

/** Reads the cluster's state once, and compares it with the stack. */
export async function readStackStatus(
  stack: OpenedStack,
  signal?: AbortSignal,
): Promise<StackStatus> {
  const unreadable = new Set<string>();
  const onUnreadable = ({ message }: Error) => unreadable.add(message);
  const clients = connectToObserve(stack, { signal });
  const context = {
    ...clients,
    kubernetes: (address: string) => Object.assign(clients.kubernetes(address), { onUnreadable }),
  };
  const planned = await planStack(context, stack, "status");
  const { declared, observed } = planned;
  const api = observed.api.state === "ready" ? context.kubernetes(observed.api.address) : undefined;
  const status = await readStatus(context, declared, planned);
  const lease =
    api && (await orUnknown(readLeaseHolder(api, context.clock.now(), context.thisProcess)));

  const scope = {
    peers: declared.nodes.filter(({ paused }) => !paused),
    kubeNodes: observed.api.state === "ready" ? observed.api.nodes : [],
    allow: allowedIn(context),
    unverified: planned.plan.work.unverifiedReleases,
    now: context.clusterClock.now(),
  };
  const releases = await Promise.all(
    stack.releases.map((each) => readReleaseStatus(api, each, scope)),
  );

  let { verdict } = status;
  const isAppDifferent = releases.some(({ state }) => state !== "ready") || lacksObjects(planned);
  if (verdict === "as declared" && isAppDifferent) verdict = "different";
  if (verdict === "as declared" && planned.flux) verdict = verdictOnFlux(planned.flux);
  if (api && releases.some(({ state }) => state === "unknown")) verdict = "unknown";
  return {
    clusterName: stack.clusterName,
    ...status,
    verdict,
    ...(unreadable.size > 0 && { verdict: "unknown", plan: undefined }),
    problems: [...status.problems, ...unreadable],
    nodes: declared.nodes.map((node, index) => ({
      ...(status.nodes[index] as NodeStatus),
      declaredTalosVersion: node.talosVersion,
      paused: node.paused,
      canary: node.talosVersion !== stack.talosVersion,
    })),
    releases,
    flux: planned.flux?.readiness ?? [],
    snapshot: context.snapshots.newest(),
    lease,
  };
}

/** Whether a declared object is missing from the cluster. The plan's warnings list such objects. */
const lacksObjects = ({ absentApps = [], apps }: PlannedStack) =>
  absentApps.length > 0 ||
  [apps, ...apps.releases.values()].some(
    (each) => "missingObjects" in each && each.missingObjects?.length,
  );
