/** Collects what `phoebe status` prints. */

import { Code, StatusError } from "../../lib/clients/talos/grpc.ts";
import { schematicIn } from "../../lib/clients/talos/specs.ts";
import { releaseKeyOf } from "../../lib/config/apps/types.ts";
import type { OpenedStack, Stack } from "../../lib/config/load.ts";
import { connectToObserve, type PlannedStack, planStack } from "../../lib/operations/plan-stack.ts";
import { readRestrictedStatus } from "../../lib/operations/restricted-status.ts";
import { type ClusterStatus, type NodeStatus, readStatus } from "../../lib/operations/status.ts";
import { verdictOnFlux } from "../../lib/releases/flux/observe.ts";
import type { Readiness } from "../../lib/releases/flux/readiness.ts";
import { isSettled, type ReleaseStatus, readReleaseStatus } from "../../lib/releases/status.ts";
import { type LeaseHolder, readLeaseHolder } from "../../lib/rollout/gates/lease.ts";
import { releasesIn } from "../../lib/rollout/model/baseline.ts";
import { allowedIn, type Context, type SnapshotStore } from "../../lib/rollout/model/context.ts";
import type { Declared } from "../../lib/rollout/model/declared.ts";
import { attempt, orUnknown } from "../../lib/rollout/model/wait.ts";
import { baselineIn, type Observed } from "../../lib/rollout/observe/observe.ts";
import { type NotedSnapshot, readSnapshotNote } from "../../lib/rollout/snapshot-note.ts";
import { ApiError, UserError } from "../../lib/util/errors.ts";
import type { openRestricted } from "../restricted.ts";
import { withTeamRefusals } from "./team.ts";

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
  /** What a status without the cluster's secrets has left out. It does not affect the verdict. */
  readonly notCompared?: readonly string[];
  /** Undefined without the secrets, or if phoebe cannot read its own data in the cluster. */
  readonly plan: ClusterStatus["plan"] | undefined;
  readonly clusterName: string;
  readonly nodes: readonly (NodeStatus & RolloutSettings)[];
  readonly releases: readonly ReleaseStatus[];
  /** The state of each object that tells Flux what to sync. */
  readonly flux: readonly Readiness[];
  /** The newest snapshot on this computer. */
  readonly snapshot: ReturnType<SnapshotStore["newest"]>;
  /** Present if the cluster knows of a newer one. */
  readonly snapshotElsewhere?: NotedSnapshot;
  /** Undefined if the lease is free, or could not be read. */
  readonly lease: LeaseHolder | undefined;
}

/**
 * Reads the cluster's state once, and compares it with the stack.
 *
 * @param name - The stack's name in Pulumi. With it, the plan has the team's refusals too.
 */
export async function readStackStatus(
  stack: OpenedStack,
  signal?: AbortSignal,
  name?: string,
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
  const { lease, releases } = await readLeaseAndReleases(
    context,
    declared,
    observed,
    stack.releases,
  );

  let { verdict } = status;
  const isAppDifferent = !releases.every(isSettled) || lacksObjects(planned);
  if (verdict === "as declared" && isAppDifferent) verdict = "different";
  if (verdict === "as declared" && planned.flux) verdict = verdictOnFlux(planned.flux);
  if (api && releases.some(({ state }) => state === "unknown")) verdict = "unknown";
  const mayAdviseRun = name !== undefined && verdict === "different";
  return {
    clusterName: stack.clusterName,
    ...(mayAdviseRun ? await withTeamRefusals(status, name, planned, releases) : status),
    verdict,
    ...(unreadable.size > 0 && { verdict: "unknown", plan: undefined }),
    problems: [...status.problems, ...unreadable],
    nodes: withSettings(status.nodes, declared, stack),
    releases,
    flux: planned.flux?.readiness ?? [],
    ...(await readSnapshots(context, observed)),
    lease,
  };
}

/** Like `readStackStatus`, with a talosconfig and a kubeconfig instead of the cluster's secrets. */
export async function readStatusWithoutSecrets(
  { stack, declared, connect }: Awaited<ReturnType<typeof openRestricted>>,
  signal?: AbortSignal,
): Promise<StackStatus> {
  const context = connect(signal);
  const { api: talos } = context.talos;
  const { status, observed } = await readRestrictedStatus(context, declared, async (address) => {
    const [{ tag }, extensions] = await Promise.all([
      talos.version(address),
      talos.get(address, "extensions"),
    ]).catch(explainRole);
    return { talosVersion: tag, schematicId: schematicIn(extensions) };
  });
  // Helm keeps its releases in Secrets, which a monitor should not be allowed to read.
  const mayRead = await Promise.all(
    stack.releases.map(({ namespace }) => mayListSecrets(context, observed, namespace)),
  );
  const readable = stack.releases.filter((_, index) => mayRead[index]);
  const { lease, releases } = await readLeaseAndReleases(context, declared, observed, readable);
  const verdicts = [
    status.verdict,
    ...releases.map((each) =>
      each.state === "unknown" ? each.state : !isSettled(each) && "different",
    ),
  ];
  return {
    clusterName: stack.clusterName,
    ...status,
    verdict:
      (["unknown", "different"] as const).find((each) => verdicts.includes(each)) ?? "as declared",
    plan: undefined,
    notCompared: [
      "the machine configs",
      "the control plane's version of Kubernetes",
      "the manifests and Flux's objects",
      ...stack.releases
        .filter((each) => !readable.includes(each))
        .map((each) => `the release ${releaseKeyOf(each)}`),
    ],
    nodes: withSettings(status.nodes, declared, stack),
    releases,
    flux: [],
    ...(await readSnapshots(context, observed)),
    lease,
  };
}

/** A snapshot is named when it begins, and noted in the cluster when it is complete. */
const snapshotSeconds = 30 * 60;

async function readSnapshots(context: Context, { api }: Observed) {
  const snapshot = context.snapshots.newest();
  const noted =
    api.state === "ready"
      ? await readSnapshotNote(context.kubernetes(api.address), context.clock.now())
      : undefined;
  const margin = noted?.takenBy === context.thisProcess.name ? snapshotSeconds : 0;
  const isNewer = noted && noted.ageSeconds + margin < (snapshot?.ageSeconds ?? Infinity);
  return { snapshot, ...(isNewer && { snapshotElsewhere: noted }) };
}

function explainRole(error: unknown): never {
  if (!(error instanceof StatusError && error.code === Code.PermissionDenied)) throw error;
  throw new UserError(`The status needs a talosconfig with the role os:reader: ${error.message}`);
}

async function mayListSecrets(context: Context, { api }: Observed, namespace: string) {
  if (api.state !== "ready") return false;
  const path = `/api/v1/namespaces/${namespace}/secrets?fieldSelector=metadata.name=none`;
  const answer = await attempt(context.kubernetes(api.address).get(path));
  return !(answer instanceof ApiError && answer.status === 403);
}

async function readLeaseAndReleases(
  context: Context,
  declared: Declared,
  observed: Observed,
  all: Stack["releases"],
): Promise<Pick<StackStatus, "lease" | "releases">> {
  const api = observed.api.state === "ready" ? context.kubernetes(observed.api.address) : undefined;
  const lease =
    api && (await orUnknown(readLeaseHolder(api, context.clock.now(), context.thisProcess)));
  const scope = {
    peers: declared.nodes.filter(({ paused }) => !paused),
    kubeNodes: observed.api.state === "ready" ? observed.api.nodes : [],
    allow: allowedIn(context),
    unverified: releasesIn(baselineIn(observed)),
    now: context.clusterClock.now(),
  };
  return {
    lease,
    releases: await Promise.all(all.map((each) => readReleaseStatus(api, each, scope))),
  };
}

const withSettings = (nodes: readonly NodeStatus[], declared: Declared, stack: Stack) =>
  declared.nodes.map((node, index) => ({
    ...(nodes[index] as NodeStatus),
    declaredTalosVersion: node.talosVersion,
    paused: node.paused,
    canary: node.talosVersion !== stack.talosVersion,
  }));

/** Whether a declared object is missing from the cluster. The plan's warnings list such objects. */
const lacksObjects = ({ absentApps = [], apps }: PlannedStack) =>
  absentApps.length > 0 ||
  [apps, ...apps.releases.values()].some(
    (each) => "missingObjects" in each && each.missingObjects?.length,
  );
