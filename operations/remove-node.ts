/**
 * Takes a node out of the cluster for good. Only `npm run remove-node` runs it, never Pulumi.
 *   1. Who is it? The cluster says; it is no longer declared
 *   2. Can etcd do without it?
 *   3. --lost: has it been silent for a tenth of nodeTimeout, at all of its addresses and for Kubernetes?
 *   4. --reset: it leaves as for any other change, and is wiped: restart-node.ts
 *   5. Remove what is left of it in etcd and in Kubernetes
 */
import { ProgramError } from "../clients/process.ts";
import { roleIn } from "../config/unchangeable.ts";
import { type Member, memberName, memberProblems, membersBy } from "./etcd.ts";
import { apiServerOf, type Kubernetes, type KubernetesNode, whyNotReady } from "./kubernetes.ts";
import { reset, whenSpared } from "./restart-node.ts";
import { run, type ScriptInput } from "./run.ts";
import { assertNoLastReplica } from "./storage.ts";
import type { NodeInput, Talos } from "./talos.ts";
import { Failure, NotYet, nameOf, say, waitFor } from "./wait.ts";

export interface RemoveNodeInput extends ScriptInput {
  readonly hostname: string;
  readonly how: "reset" | "lost";
  /** Of a machine that neither etcd nor Kubernetes knows. */
  readonly address?: string;
  /** Through which the node is removed: all that are declared. */
  readonly controlPlane: readonly NodeInput[];
  readonly drainTimeout: number;
}

run<RemoveNodeInput>(async (input, talos) => {
  const { hostname, how } = input;

  // 1.
  const { through, kubernetes } = await waitFor("a control plane node", () =>
    controlPlaneNode(talos, input.controlPlane),
  );
  const members = await membersBy(talos, through.address);
  const member = members.find((one) => one.hostname.toLowerCase() === hostname);
  const own = (await kubernetes.nodes()).find(({ metadata }) => metadata.name === hostname);
  const address =
    input.address ??
    own?.status.addresses?.find(({ type }) => type === "InternalIP")?.address ??
    member?.address;
  if (!address)
    throw new Failure(
      `Neither etcd nor Kubernetes knows a node ${hostname}. To reset a machine all the same, say where it is: --address <ip>.`,
    );
  const node: NodeInput = { hostname, address, role: member ? "controlplane" : "worker" };

  // 2.
  if (member) await assertQuorumWithout(talos, members, member, through);

  if (how === "lost") {
    // 3.
    await assertLost(talos, node, {
      kubernetes,
      own,
      member,
      through,
      seconds: input.nodeTimeout / 10,
    });
  } else {
    // 4. Killed after the reset, the next run finds the machine in maintenance mode and goes on with step 5.
    const is = await waitFor(nameOf(node), () => talos.identify(node), {
      remedy: `If its machine is gone for good: npm run remove-node -- ${hostname} --lost`,
    });
    if (is === "configured") {
      // One whose role was changed runs as a worker, and has left a member in etcd.
      const { active } = await waitFor(nameOf(node), () => talos.configs(address));
      const change = { ...input, node: { ...node, role: roleIn(active) }, allowQuorumLoss: true };
      const checkReplicas = () =>
        waitFor("the volumes' replicas", () => assertNoLastReplica(kubernetes, node));
      // Only the drain of a Ready node can still move replicas away.
      if (!own || whyNotReady(own)) await checkReplicas();
      const wipe = async () => {
        await checkReplicas();
        await reset(talos, node);
      };
      await whenSpared(talos, change, wipe, { forGood: true });
    }
  }

  // 5.
  const left = (await membersBy(talos, through.address)).find(({ id }) => id === member?.id);
  if (left) {
    say(`removing the etcd member ${memberName(left)}`);
    await talos.call(through.address, ["etcd", "remove-member", left.id]);
  }
  if (own)
    await kubernetes.kubectl(["delete", "node", hostname, "--ignore-not-found", "--wait=false"]);
  return `${nameOf(node)} is no longer in the cluster${how === "reset" ? ", and its machine waits in maintenance mode" : ""}.`;
});

/** The first control plane node that has a ready API server and etcd's members. */
async function controlPlaneNode(
  talos: Talos,
  nodes: readonly NodeInput[],
): Promise<{ through: NodeInput; kubernetes: Kubernetes }> {
  const problems: string[] = [];
  for (const node of nodes) {
    try {
      await membersBy(talos, node.address);
      return { through: node, kubernetes: await apiServerOf(talos, node.address) };
    } catch (error) {
      if (!(error instanceof NotYet || error instanceof ProgramError)) throw error;
      problems.push(`${nameOf(node)}: ${error.message}`);
    }
  }
  throw new NotYet(problems.join("; ") || "none is declared");
}

async function assertQuorumWithout(
  talos: Talos,
  members: readonly Member[],
  member: Member,
  { address }: NodeInput,
): Promise<void> {
  const others = members.filter(({ id, learner }) => id !== member.id && !learner);
  if (others.length === 0)
    throw new Failure(
      `${memberName(member)} is the last member of etcd: the cluster would end with it. See docs/runbook.md#destroying-a-cluster.`,
    );
  const problems = await memberProblems(talos, others, address);
  const needed = Math.floor(others.length / 2) + 1;
  if (others.length - problems.length >= needed) return;
  throw new Failure(
    `Without ${memberName(member)} etcd would lose its quorum: of the other ${others.length} members ${needed} have to be well. ${problems.join("; ")}.`,
  );
}

/** A machine that only reboots, or cannot be reached from here, is not lost. */
async function assertLost(
  talos: Talos,
  node: NodeInput,
  known: {
    kubernetes: Kubernetes;
    own?: KubernetesNode;
    member?: Member;
    through: NodeInput;
    seconds: number;
  },
): Promise<void> {
  const { kubernetes, own, member, through, seconds } = known;
  const isAlive = async (): Promise<string | undefined> => {
    for (const by of [node.address, through.address]) {
      // Another machine may have got its address.
      const answers = await talos
        .get<{ hostname?: string }>(node.address, "hostname", { through: by, timeout: 5 })
        .then(
          ([found]) => found?.spec.hostname?.toLowerCase() === node.hostname,
          async (error: Error) =>
            /certificate|tls:/i.test(error.message) && !(await talos.isWaiting(node.address)),
        );
      if (answers) return `it answers at ${node.address}`;
    }
    if (member && (await memberProblems(talos, [member], through.address)).length === 0)
      return "its etcd member answers";
    const now =
      own && (await kubernetes.nodes()).find(({ metadata }) => metadata.name === own.metadata.name);
    return now && !whyNotReady(now)
      ? "Kubernetes has it as Ready: its kubelet reported not long ago"
      : undefined;
  };
  const start = performance.now();
  await waitFor(
    `${nameOf(node)} to give no sign of life for ${seconds} s`,
    async () => {
      const sign = await isAlive();
      if (sign)
        throw new Failure(
          `${nameOf(node)} is not lost: ${sign}. To remove it: npm run remove-node -- ${node.hostname} --reset. Nothing was changed.`,
        );
      if (performance.now() - start < seconds * 1000) throw new NotYet("it gives none");
    },
    { timeout: seconds * 2 },
  );
}
