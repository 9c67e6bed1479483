/**
 * Starts etcd, once in a cluster's life. Every control plane node is asked before: one that lost its disk
 * would start a second cluster.
 *   1. Does any node have etcd's data? Then the cluster exists
 *   2. Did it exist before, or does an undeclared control plane node exist? Then a person decides
 *   3. Start etcd on the first control plane node
 *   4. Wait for that node's API server
 */
import {
  etcdState,
  findMember,
  membersBy,
  newestSnapshot,
  strangersFailure,
  undeclaredMembers,
} from "./etcd.ts";
import { apiServerOf } from "./kubernetes.ts";
import { run, type ScriptInput } from "./run.ts";
import type { NodeInput, Talos } from "./talos.ts";
import { Failure, NotYet, nameOf, say, waitFor } from "./wait.ts";

export interface BootstrapInput extends ScriptInput {
  readonly backupDir: string;
  /** The first is the one that etcd is started on. */
  readonly controlPlane: readonly (NodeInput & { readonly generation: number })[];
}

run<BootstrapInput>(async ({ clusterName, controlPlane, backupDir }, talos) => {
  const [first] = controlPlane;
  if (!first) throw new Failure("No control plane node is declared.");
  // Pulumi says what this script printed the last time; before it has ever succeeded there is nothing.
  const existedBefore = process.env.PULUMI_COMMAND_STDOUT !== undefined;

  // 1.
  const remedy =
    "A cluster is started only when every declared control plane node answers. Repair those that do not, or take them out of the stack file. One that came " +
    "back in maintenance mode is configured again when its generation is raised.";
  const findCluster = async () => {
    const { member: found, inMaintenance, unknown } = await findMember(talos, controlPlane);
    if (found) return found;
    for (const { address } of inMaintenance) await talos.installed(address); // a Failure where its installation was interrupted
    const problems = [
      ...unknown,
      ...inMaintenance.map((node) => `${nameOf(node)}: it is in maintenance mode`),
    ];
    if (problems.length > 0) throw new NotYet(problems.join("; "));
    return undefined;
  };
  const member = await waitFor("every control plane node", findCluster, { remedy });

  // A new stack whose nodes have joined somebody else's cluster.
  if (member && !existedBefore) {
    const strangers = await waitFor("etcd's members", async () =>
      undeclaredMembers(await membersBy(talos, member.address), controlPlane),
    );
    if (strangers.length > 0) throw strangersFailure(strangers);
  }

  if (!member) {
    // 2.
    const others = await waitFor(nameOf(first), () => undeclaredControlPlane(talos, controlPlane));
    const snapshot = newestSnapshot(backupDir, clusterName);
    const why =
      others.length > 0
        ? `it may still be there, on nodes that are not declared here: ${others.join(", ")}`
        : existedBefore
          ? "it ran before, and none of the declared control plane nodes has its data"
          : snapshot && "there is a snapshot of a cluster with this name";
    if (why) {
      throw new Failure(
        `Cluster ${clusterName} is not started anew: ${why}. If a control plane node still has its data, declare that node again. If the data is lost, have ` +
          `etcd begin with a snapshot: talosctl -n ${first.address} bootstrap --recover-from=${snapshot ?? "<snapshot>"}, then run pulumi up again. ` +
          "See docs/runbook.md#a-lost-cluster.",
      );
    }

    // 3. Only once: sent again while etcd starts, it stops it. Killed here, the next run finds the data.
    say(`starting etcd on ${nameOf(first)}`);
    const refused = /FailedPrecondition|connection refused/;
    const start = () =>
      talos
        .call(first.address, ["bootstrap"])
        .catch((error: Error) => refused.test(error.message) && Promise.reject(error));
    await waitFor(`${nameOf(first)} to start etcd`, start);
    await waitFor(`etcd on ${nameOf(first)}`, async () => {
      if ((await etcdState(talos, first)) === "waiting") throw new NotYet("it has no data yet");
    });
  }

  // 4.
  const node = member ?? first;
  await waitFor(`the API server of ${nameOf(node)}`, () => apiServerOf(talos, node.address), {
    remedy: `See talosctl -n ${node.address} service, and its logs of etcd and kubelet.`,
  });
  return member
    ? `Cluster ${clusterName} exists.`
    : `Cluster ${clusterName} was started on ${nameOf(first)}.`;
});

/** Control plane nodes that Talos has discovered and that are not declared. */
async function undeclaredControlPlane(
  talos: Talos,
  controlPlane: readonly NodeInput[],
): Promise<string[]> {
  const found = await Promise.all(
    controlPlane.map((node) =>
      talos.get<{ hostname?: string; machineType?: string; addresses?: string[] }>(
        node.address,
        "members",
      ),
    ),
  );
  const others = found.flat().filter(({ spec }) => {
    const isDeclared = controlPlane.some(
      ({ hostname, address }) =>
        hostname === spec.hostname?.toLowerCase() || spec.addresses?.includes(address),
    );
    return spec.machineType === "controlplane" && !isDeclared;
  });
  return [...new Set(others.map(({ spec }) => `${spec.hostname} (${spec.addresses?.[0]})`))];
}
