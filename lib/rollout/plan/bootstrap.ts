/** Decides whether a run starts a new, empty cluster. */
import type { Declared } from "../model/declared.ts";
import { runbook } from "../model/wait.ts";
import { mayHaveJoined, type Observed, type ObservedNode } from "../observe/observe.ts";

interface BootstrapPlan {
  /** The hostname of the node that starts etcd, unless the step finds data after all. */
  readonly bootstrapsOn?: string;
  /** Set if the cluster has lost its etcd data. */
  readonly warning?: string;
}

const isKnownToHaveJoined = (machine: ObservedNode | undefined) =>
  machine?.state === "configured" && machine.details?.joined === true;

/** Whether an API server or a node shows that the cluster has been bootstrapped. */
export const showsCluster = ({ api, nodes }: Observed) =>
  api.state === "ready" || [...nodes.values()].some(isKnownToHaveJoined);

/**
 * Plans the bootstrap, unless something shows that the cluster exists or has existed. A lost
 * cluster is only a warning, so that the run still configures the nodes.
 *
 * @param existedBefore - Whether a snapshot or Pulumi's state shows that it was bootstrapped.
 */
export function planBootstrap(
  { cluster, nodes }: Declared,
  observed: Observed,
  existedBefore: boolean,
): BootstrapPlan {
  const joined = nodes.filter(({ hostname }) => isKnownToHaveJoined(observed.nodes.get(hostname)));
  const controlPlane = cluster.controlPlane.map(({ hostname }) => observed.nodes.get(hostname));
  const isEmpty = controlPlane.every((machine) =>
    machine?.state === "configured" ? !mayHaveJoined(machine) : machine?.state === "maintenance",
  );
  if (!existedBefore && joined.length === 0) {
    // A node that cannot tell yet, such as one whose boot has halted, may turn out to be empty.
    const mayBeEmpty =
      observed.api.state !== "ready" &&
      controlPlane.some((machine) => machine?.state !== "unreachable");
    return isEmpty || mayBeEmpty ? { bootstrapsOn: cluster.controlPlane[0]?.hostname } : {};
  }
  if (!isEmpty) return {};

  const evidence =
    joined.length > 0
      ? describeJoinedWorkers(joined.map(({ hostname }) => hostname))
      : "this cluster existed before";
  return {
    warning:
      `${evidence}, and no control plane node has its data. It is not bootstrapped again, so ` +
      `pulumi up will fail. See ${runbook.lostCluster}`,
  };
}

/** A worker's kubelet only gets its certificate from a running cluster. */
export const describeJoinedWorkers = (hostnames: readonly string[]) =>
  `${hostnames.join(", ")} joined this cluster before`;
