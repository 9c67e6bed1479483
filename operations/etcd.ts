import { existsSync, readdirSync } from "node:fs";
import { join } from "node:path";
import { ProgramError } from "../clients/process.ts";
import { keepsRole, roleIn } from "../config/unchangeable.ts";
import { askEach, type NodeInput, readTable, type Talos } from "./talos.ts";
import { Failure, NotYet, nameOf, waitFor } from "./wait.ts";

export interface Member {
  /** Hexadecimal, 16 digits. */
  readonly id: string;
  /** Empty for one that was added and has never started. */
  readonly hostname: string;
  readonly address: string;
  readonly learner: boolean;
}

/** etcd's members, as one of them has them. */
export async function membersBy(talos: Talos, address: string): Promise<Member[]> {
  return readTable(await talos.call(address, ["etcd", "members"])).map((row) => {
    const { ID: id, HOSTNAME: hostname = "", "PEER URLS": peers = "", LEARNER: learner } = row;
    if (!id || !learner)
      throw new NotYet("talosctl prints etcd's members in a form that is not known here");
    return {
      id,
      hostname,
      address: new URL(peers.split(",")[0] ?? "").hostname,
      learner: learner === "true",
    };
  });
}

export const memberName = ({ hostname, address }: Member) =>
  `${hostname || "a member without a name"} (${address})`;

/** Whether a member is a node's. Only one that never started, and has no name, is known by its address. */
export const isMemberOf = (node: NodeInput, { hostname, address }: Member) =>
  hostname ? hostname.toLowerCase() === node.hostname : address === node.address;

/** Members that are not among the declared nodes. */
export function undeclaredMembers(
  members: readonly Member[],
  nodes: readonly NodeInput[],
): Member[] {
  return members.filter((member) => !nodes.some((node) => isMemberOf(node, member)));
}

export function strangersFailure(members: readonly Member[]): Failure {
  return new Failure(
    `etcd has members that are not declared here: ${members.map(memberName).join(", ")}. Two stacks with the same secrets grow together, and a member that is gone ` +
      `costs etcd its quorum. A node that was renamed has its old name there until it reboots. Declare it again, or remove it: npm run remove-node -- ${members[0]?.hostname || "<hostname>"} --reset, or --lost where its machine ` +
      "is gone for good. No further node was touched.",
  );
}

/** Whether a control plane node has etcd's data, or waits for a cluster. */
export async function etcdState(talos: Talos, node: NodeInput): Promise<"member" | "waiting"> {
  const { address } = node;
  // The state is read first: only in "Preparing" is the disk mounted and an empty folder meaningful.
  const service = await talos.call(address, ["service", "etcd"]).catch(async (error: Error) => {
    if (!/not registered/.test(error.message)) throw error;
    // That is so while Talos is installed, too.
    const notInstalled = await talos.whyNotInstalled(address);
    if (notInstalled) throw new NotYet(notInstalled);
    if (roleIn((await talos.configs(address)).active) !== "worker") throw error;
    throw new Failure(
      `${nameOf(node)} runs as a worker, and controlplane is declared: ${keepsRole}.`,
    );
  });
  const state = /^STATE\s+(\S+)/m.exec(service)?.[1];
  const listed = (await talos.call(address, ["list", "/var/lib/etcd"]))
    .split("\n")
    .map((line) => line.trim().split(/\s+/).at(-1));
  if (!listed.includes(".")) throw new NotYet("its etcd folder cannot be listed");
  if (listed.some((name) => name && name !== "." && name !== "NAME")) return "member";
  if (state === "Preparing") return "waiting";
  throw new NotYet(`its etcd is ${state} and has no data`);
}

/** What control plane nodes say of etcd's data. */
export interface Answers {
  /** The first that has it. */
  readonly member?: NodeInput;
  readonly inMaintenance: readonly NodeInput[];
  /** Why others have said neither yes nor no. */
  readonly unknown: readonly string[];
}

/** Asks control plane nodes whether they have etcd's data, that is, whether their cluster exists. */
export async function findMember(talos: Talos, nodes: readonly NodeInput[]): Promise<Answers> {
  const state = async (node: NodeInput) =>
    (await talos.identify(node)) === "maintenance" ? "maintenance" : etcdState(talos, node);
  const answers = await Promise.allSettled(nodes.map(state));
  const having = (answer: string) =>
    nodes.filter((_, i) => answers[i]?.status === "fulfilled" && answers[i].value === answer);
  const unknown = answers.flatMap((answer, i) => {
    if (answer.status === "fulfilled") return [];
    if (!(answer.reason instanceof NotYet || answer.reason instanceof ProgramError))
      throw answer.reason;
    return [`${nameOf(nodes[i] as NodeInput)}: ${answer.reason.message}`];
  });
  return { member: having("member")[0], inMaintenance: having("maintenance"), unknown };
}

const joined = new Set<string>();

/** Whether a configured node has joined a cluster that was started. */
export async function hasJoined(talos: Talos, node: NodeInput): Promise<boolean> {
  if (joined.has(node.address)) return true;
  const isIn = await waitFor(`whether ${nameOf(node)} is in a cluster`, async () => {
    if (node.role === "controlplane") return (await etcdState(talos, node)) === "member";
    // Its kubelet has this once the cluster let it in, and Talos deletes one of another cluster.
    const certificates = talos.call(node.address, ["list", "/var/lib/kubelet/pki"]);
    return certificates.then(
      (listed) => listed.includes("kubelet-client-current.pem"),
      (error: Error) => {
        if (/no such file/.test(error.message)) return false;
        throw error;
      },
    );
  });
  if (isIn) joined.add(node.address);
  return isIn;
}

/** What is wrong with members, one sentence for each. */
export async function memberProblems(
  talos: Talos,
  members: readonly Member[],
  through: string,
): Promise<string[]> {
  const leaders = new Set<string>();
  const answers = await askEach(
    members.map(({ address }) => address),
    async (addresses) => readTable(await talos.call(addresses, ["etcd", "status"], { through })),
    ({ NODE: address }) => address,
  );
  const problems = answers.map((answer, index) => {
    const { id, learner } = members[index] as Member;
    if (learner) return "is still a learner";
    if (answer.status === "rejected") return `does not answer: ${(answer.reason as Error).message}`;
    const { MEMBER: found, LEADER: leader = "", ERRORS: errors } = answer.value ?? {};
    if (found !== id) return `is not the member ${id} that etcd knows there`;
    if (errors) return `says: ${errors}`;
    if (!/[1-9a-f]/.test(leader)) return "knows no leader";
    leaders.add(leader);
    return undefined;
  });
  if (leaders.size > 1) return ["etcd's members do not agree on who leads"];
  return members.flatMap((member, index) =>
    problems[index] ? [`${memberName(member)} ${problems[index]}`] : [],
  );
}

/**
 * Waits until etcd keeps its quorum without this node: every other member is well, and none is about to reboot.
 * The node has to be well itself, too, unless it leaves for good.
 */
export async function waitUntilSpared(
  talos: Talos,
  node: NodeInput,
  allowQuorumLoss: boolean,
  forGood: boolean,
): Promise<void> {
  if (node.role === "worker") return;
  await waitFor(
    "etcd to be able to do without this node",
    async () => {
      const service = await talos.call(node.address, ["service", "etcd"]);
      // It is no part of the quorum now, and what is about to be done may mend it.
      if (/^STATE\s+(Failed|Finished|Skipped|Waiting)/m.test(service)) return;
      const members = await membersBy(talos, node.address);
      const others = members.filter(({ address }) => address !== node.address);
      // One that was told to reboot answers for some seconds more.
      const stages = askEach(
        others.map(({ address }) => address),
        (addresses) =>
          talos.get<{ stage: string }>(addresses, "machinestatus", { through: node.address }),
        (machine) => machine.node,
      );
      const [problems, answers] = await Promise.all([
        memberProblems(talos, forGood ? others : members, node.address),
        stages,
      ]);
      for (const [index, answer] of answers.entries()) {
        const stage = answer.status === "fulfilled" ? answer.value?.spec.stage : "silent";
        if (stage !== "running" && stage !== "booting")
          problems.push(`${memberName(others[index] as Member)} is ${stage}`);
      }
      if (problems.length > 0) throw new NotYet(problems.join("; "));
      if (members.length !== 2 || allowQuorumLoss) return;
      throw new Failure(
        `${nameOf(node)} is left as it is: etcd has two members, ${members.map(memberName).join(" and ")}, and stops while one of them is away. ` +
          "Declare a third control plane node, or let etcd stop meanwhile: pulumi config set allowQuorumLoss true.",
      );
    },
    {
      remedy: `Nothing was changed. See talosctl -n ${node.address} etcd status, and docs/runbook.md#etcd-is-not-well; then run pulumi up again.`,
    },
  );
}

/** The newest snapshot of a cluster in a folder. */
export function newestSnapshot(folder: string, clusterName: string): string | undefined {
  if (!existsSync(folder)) return undefined;
  // The time follows the name: a cluster "home" has none of "home-lab".
  const ofCluster = new RegExp(`^${clusterName}-\\d{8}T\\d{6}Z-.*\\.db$`);
  const files = readdirSync(folder).filter((file) => ofCluster.test(file));
  const newest = files.sort().at(-1);
  return newest && join(folder, newest);
}
