/** Decides whether a run starts a new, empty cluster. */
import { mayHaveJoined, type Observed, type ObservedNode } from "../observe/observe.ts";
import { runbook } from "../stop/catalog.ts";
import type { PlanSources } from "./sources.ts";

interface BootstrapPlan {
  /** The hostname of the node that starts etcd, unless the run finds etcd data after all. */
  readonly bootstrapsOn?: string;
  /** One warning if the cluster has lost its etcd data. */
  readonly warnings: readonly string[];
}

const isKnownToHaveJoined = (machine: ObservedNode | undefined) =>
  machine?.state === "configured" && machine.details?.joined === true;

/** Whether an API server or a node shows that the cluster has been bootstrapped. */
const showsCluster = ({ api, nodes }: Observed) =>
  api.state === "ready" || [...nodes.values()].some(isKnownToHaveJoined);

/**
 * Plans the bootstrap, unless something shows that the cluster exists or has existed. A cluster
 * that has lost its etcd data only causes a warning, so that the run still configures the nodes.
 *
 * @param answered - The cluster's real answers. They differ from `observed` if no node answered,
 *   because `observed` is then built from Pulumi's state.
 */
export function planBootstrap(
  { declared, observed, snapshot, record, confirmed }: PlanSources,
  answered: Observed,
): BootstrapPlan {
  const { cluster, nodes } = declared;
  const existedBefore =
    snapshot !== "none" || Boolean(record?.some(({ input }) => input.kind === "bootstrap"));
  // Bootstrap only if every confirmed preview showed it. Unlike an update, a preview can read
  // Pulumi's state, and so may know that the cluster has existed.
  const isConfirmed = confirmed.every(({ bootstraps }) => bootstraps);
  const bootstrapsOn = isConfirmed ? cluster.controlPlane[0]?.hostname : undefined;
  const joined = nodes.filter(({ hostname }) => isKnownToHaveJoined(observed.nodes.get(hostname)));
  const controlPlane = cluster.controlPlane.map(({ hostname }) => observed.nodes.get(hostname));
  const isEmpty = controlPlane.every((machine) =>
    machine?.state === "configured" ? !mayHaveJoined(machine) : machine?.state === "maintenance",
  );
  if (!existedBefore && joined.length === 0) {
    // A node that cannot yet say whether it has etcd data, as when its boot has halted, may turn
    // out to have none.
    const mayBeEmpty =
      observed.api.state !== "ready" &&
      controlPlane.some((machine) => machine?.state !== "unreachable");
    if (isEmpty || mayBeEmpty) return { bootstrapsOn, warnings: [] };
  }
  // Without a recorded bootstrap, nodes that do not answer may be new.
  if (record && !existedBefore && !showsCluster(answered)) return { bootstrapsOn, warnings: [] };
  if (!isEmpty) return { warnings: [] };

  const evidence =
    joined.length > 0
      ? describeJoinedWorkers(joined.map(({ hostname }) => hostname))
      : "this cluster existed before";
  const warning =
    `${evidence}, and no control plane node has its data. It is not bootstrapped again, so ` +
    `pulumi up will fail. See ${runbook.lostCluster}`;
  return { warnings: [warning] };
}

/**
 * Says that these nodes have joined the cluster. That proves that the cluster has existed, because
 * a kubelet only gets its certificate from a running cluster.
 */
export const describeJoinedWorkers = (hostnames: readonly string[]) =>
  `${hostnames.join(", ")} joined this cluster before`;
