/** `npm run status`: what each node is declared to be, and what it is. Changes nothing. */
import { statSync } from "node:fs";
import { styleText } from "node:util";
import { Command } from "commander";
import { inParallel } from "../clients/process.ts";
import { talosCredentials } from "../config/certificates.ts";
import { UserError } from "../config/errors.ts";
import type { DeclaredNode, OpenedStack } from "../config/load.ts";
import { controlPlaneProblems, restartingPrograms } from "../operations/cluster-health.ts";
import {
  etcdState,
  memberName,
  memberProblems,
  membersBy,
  newestSnapshot,
} from "../operations/etcd.ts";
import { controlPlaneOf } from "../operations/inputs.ts";
import {
  apiServerOf,
  findNode,
  type KubernetesNode,
  whyNotReady,
} from "../operations/kubernetes.ts";
import { wasLeftCordoned } from "../operations/marks.ts";
import { differences } from "../operations/restart-node.ts";
import { Talos } from "../operations/talos.ts";
import { forgottenApps } from "../rollout/apps/forgotten.ts";
import { command, openSelectedStack } from "./stack.ts";

/** One thing that was looked at. */
interface Finding {
  readonly state: "as declared" | "different" | "unknown";
  /** For a column of the table. */
  readonly brief: string;
  /** What a person should know about it. */
  readonly note?: string;
}

const fine = (brief: string): Finding => ({ state: "as declared", brief });
const differs = (brief: string, note: string): Finding => ({ state: "different", brief, note });
const unknown = (error: unknown): Finding => ({
  state: "unknown",
  brief: "?",
  note: (error as Error).message.split("\n", 1)[0],
});

const columns = ["TALOS", "CONFIG", "ETCD", "KUBERNETES"] as const;

await new Command("npm run status --")
  .description(
    "Compares what is declared with what runs. Exit code: 0 as declared, 2 different, 3 something is unknown, 1 nobody could be asked.",
  )
  .argument("[stack]", "the stack; the selected one, if none is named")
  .option("--json", "for machines")
  .action((named: string | undefined, { json }: { json?: boolean }) =>
    command(async () => {
      const stack = await openSelectedStack(named);
      const talos = new Talos(await talosCredentials(stack.bundle));
      const kubernetes = await kubernetesNodes(talos, stack);
      const nodes = await inParallel(stack.nodes, 8, async (node) => ({
        hostname: node.hostname,
        findings: await look(talos, stack, node, kubernetes),
      }));
      const notes = [
        ...(await controlPlane(talos, stack)),
        ...(await undeclared(talos, stack, kubernetes)),
        backupNote(stack),
      ];
      const states = nodes.flatMap(({ findings }) => findings.map(({ state }) => state));
      if (json)
        console.log(JSON.stringify({ clusterName: stack.clusterName, nodes, notes }, undefined, 2));
      else print(nodes, notes);
      return states.includes("unknown")
        ? 3
        : states.includes("different") || notes.length > 1
          ? 2
          : 0;
    }),
  )
  .parseAsync();

type KubernetesNodes = readonly KubernetesNode[] | Error;

async function kubernetesNodes(talos: Talos, stack: OpenedStack): Promise<KubernetesNodes> {
  const asked = controlPlaneOf(stack).map(async ({ address }) =>
    (await apiServerOf(talos, address)).nodes(),
  );
  return Promise.any(asked).catch(
    (error: AggregateError) =>
      new Error(`no API server is ready: ${(error.errors[0] as Error).message}`),
  );
}

async function look(
  talos: Talos,
  stack: OpenedStack,
  node: DeclaredNode,
  kubernetes: KubernetesNodes,
): Promise<Finding[]> {
  try {
    if ((await talos.identify(node)) === "maintenance") {
      const wasNode = !(kubernetes instanceof Error) && findNode(kubernetes, node);
      const note = wasNode
        ? "it lost its disk: see that installDisk names the right one, raise its generation in the stack file, then pulumi up"
        : "it waits for its first configuration: pulumi up";
      return [differs("maintenance", note)];
    }
    const findings = [
      talosOf(talos, stack, node),
      configOf(talos, stack, node),
      etcdOf(talos, node),
    ].map((asked) => asked.catch(unknown));
    return [...(await Promise.all(findings)), kubernetesOf(stack, node, kubernetes)];
  } catch (error) {
    return [unknown(error)];
  }
}

async function talosOf(
  talos: Talos,
  { talosVersion }: OpenedStack,
  node: DeclaredNode,
): Promise<Finding> {
  const { version } = await talos.running(node.address);
  const [difference] = await differences(talos, node, {
    talosVersion,
    schematicId: node.schematic.id,
  });
  if (!difference) return fine(version);
  return differs(difference.in === "schematic" ? `${version}*` : version, difference.text);
}

async function configOf(
  talos: Talos,
  { secretConfigs }: OpenedStack,
  node: DeclaredNode,
): Promise<Finding> {
  const [difference] = await differences(talos, node, {
    machineConfig: secretConfigs.get(node.hostname) ?? "",
  });
  return difference ? differs("differs", difference.text) : fine("same");
}

async function etcdOf(talos: Talos, node: DeclaredNode): Promise<Finding> {
  if (node.role === "worker") return fine("-");
  if ((await etcdState(talos, node)) === "waiting")
    return differs("waiting", "it is no member of etcd yet");
  const member = (await membersBy(talos, node.address)).filter(
    ({ hostname }) => hostname.toLowerCase() === node.hostname,
  );
  const [problem] = await memberProblems(talos, member, node.address);
  return problem ? differs("ill", `its etcd member ${problem}`) : fine("well");
}

function kubernetesOf(
  { kubernetesVersion }: OpenedStack,
  node: DeclaredNode,
  nodes: KubernetesNodes,
): Finding {
  if (nodes instanceof Error) return unknown(nodes);
  const found = findNode(nodes, node);
  if (!found) return differs("none", "it has no Kubernetes Node");
  const { kubeletVersion: version } = found.status.nodeInfo;
  if (version !== kubernetesVersion)
    return differs(version, `its kubelet runs ${version}, and ${kubernetesVersion} is declared`);
  const why = whyNotReady(found);
  if (why) return differs("not ready", why);
  if (wasLeftCordoned(found))
    return differs(
      "cordoned",
      `a run that ended early left it cordoned: npm run operation -- upgrade-talos ${node.hostname}`,
    );
  return found.spec.unschedulable
    ? differs("cordoned", `it is cordoned: kubectl uncordon ${found.metadata.name}`)
    : fine(version);
}

/** What is wrong although every node is well. */
async function controlPlane(talos: Talos, stack: OpenedStack): Promise<string[]> {
  const asked = controlPlaneOf(stack).map(async ({ hostname, address }) => {
    const kubernetes = await apiServerOf(talos, address);
    const problems = [
      ...(await controlPlaneProblems(kubernetes)),
      ...(await restartingPrograms(kubernetes)),
    ];
    return problems.map((problem) =>
      problem.startsWith("pods ") ? `${hostname}: ${problem}` : problem,
    );
  });
  // Who does not answer is named in the table.
  const answers = (await Promise.allSettled(asked)).flatMap((answer) =>
    answer.status === "fulfilled" ? answer.value : [],
  );
  return [...new Set(answers)];
}

/** What belongs to the cluster and is not declared. */
async function undeclared(
  talos: Talos,
  stack: OpenedStack,
  kubernetes: KubernetesNodes,
): Promise<string[]> {
  const isDeclared = (name: string) =>
    stack.nodes.some(({ hostname }) => hostname === name.toLowerCase());
  const asked = controlPlaneOf(stack).map(({ address }) => membersBy(talos, address));
  const members = await Promise.any(asked).catch(() => []);
  const nodes = kubernetes instanceof Error ? [] : kubernetes.map(({ metadata }) => metadata.name);
  const names = new Set([
    ...members
      .filter(({ hostname }) => !isDeclared(hostname))
      .map((member) => member.hostname || memberName(member)),
    ...nodes.filter((name) => !isDeclared(name)),
  ]);
  const forgotten = await Promise.any(
    controlPlaneOf(stack).map(({ address }) => apiServerOf(talos, address)),
  )
    .then((server) => forgottenApps(server, stack))
    .catch((error) => {
      if (error instanceof AggregateError || error instanceof UserError) return []; // who does not answer is named in the table
      throw error;
    });
  return [
    ...[...names].map(
      (name) => `${name} is in the cluster and not declared: declare it, or npm run remove-node`,
    ),
    ...forgotten.map(
      (command) => `An app that is no longer declared keeps running. To remove it: ${command}`,
    ),
  ];
}

function backupNote({ backupDir, clusterName }: OpenedStack): string {
  const newest = newestSnapshot(backupDir, clusterName);
  if (!newest)
    return `There is no snapshot of etcd in ${backupDir}/: npm run operation -- snapshot-etcd`;
  const hours = Math.round((Date.now() - statSync(newest).mtimeMs) / 3_600_000);
  const age =
    hours < 2
      ? "is new"
      : `is ${hours < 48 ? `${hours} hours` : `${Math.round(hours / 24)} days`} old`;
  return `The newest snapshot of etcd ${age}: ${newest}`;
}

function print(
  nodes: readonly { hostname: string; findings: readonly Finding[] }[],
  notes: readonly string[],
): void {
  const rows = [
    ["NODE", ...columns],
    ...nodes.map(({ hostname, findings }) => [hostname, ...findings.map(({ brief }) => brief)]),
  ];
  const widths = ["", ...columns].map((_, column) =>
    Math.max(...rows.map((row) => row[column]?.length ?? 0)),
  );
  const colors = { "as declared": "green", different: "yellow", unknown: "red" } as const;
  for (const [index, row] of rows.entries()) {
    const cells = row.map((cell, column) => {
      const state = nodes[index - 1]?.findings[column - 1]?.state;
      const padded = cell.padEnd(widths[column] ?? 0);
      return state ? styleText(colors[state], padded) : padded;
    });
    console.log(cells.join("  ").trimEnd());
  }
  console.log();
  for (const { hostname, findings } of nodes)
    for (const { note } of findings) if (note) console.log(`${hostname}: ${note}`);
  for (const note of notes) console.log(note);
}
