/**
 * The one way for a node to leave: to install Talos, to start with another configuration, or for good. Killed
 * anywhere, the next run begins at step 1.
 *   1. Take the turn: control plane nodes leave one after the other, whoever else is at work, and so do workers
 *      where there is storage
 *   2. May it go? etcd has to keep its quorum without it, and the storage has to be whole: storage.ts
 *   3. Cordon and drain it
 *   4. Ask etcd again, for draining took minutes, and note what the node has
 *   5. Install or stage, and reboot
 *   6. Is it back, and what it was declared to be?
 *   7. Has it what it had before, and is it healthy? Then pods may come again
 */

import { ProgramError } from "../clients/process.ts";
import { changesBetween, placesOf } from "../config/machine-config.ts";
import { controlPlaneProblems } from "./cluster-health.ts";
import { hasJoined, waitUntilSpared } from "./etcd.ts";
import { assertHealthy } from "./health.ts";
import { anyApiServer, findNode, type KubernetesNode, whyNotReady } from "./kubernetes.ts";
import { inTurn } from "./lease.ts";
import {
  cordon,
  inventoryMark,
  missingFrom,
  noteInventory,
  takeCordonsBack,
  takePodsAgain,
  uncordon,
} from "./marks.ts";
import type { ScriptInput } from "./run.ts";
import { assertNothingBlocks, type Storage, storageThatMisses, waitUntilWhole } from "./storage.ts";
import type { NodeInput, Talos } from "./talos.ts";
import { Failure, NotYet, nameOf, say, stopped, waitFor } from "./wait.ts";

export interface NodeToChange extends ScriptInput {
  readonly node: NodeInput;
  readonly drainTimeout: number;
  readonly allowQuorumLoss: boolean;
  /** How it starts a new Talos: without its firmware, for a machine that hangs there. */
  readonly reboot?: "kexec";
}

/** What a node is to be. What is not said is not looked at. */
export interface Declared {
  readonly talosVersion?: string;
  readonly schematicId?: string;
  readonly machineConfig?: string;
}

/**
 * Steps 1 to 4, then `change`. A change that is made `live` drains nothing. One that `mends` goes on where Kubernetes is
 * down, since it may be what brings it back. Before there is a cluster nobody misses a node.
 */
export async function whenSpared(
  talos: Talos,
  { node, drainTimeout, allowQuorumLoss }: NodeToChange,
  change: () => Promise<void>,
  {
    live = false,
    forGood = false,
    mends = false,
  }: { live?: boolean; forGood?: boolean; mends?: boolean } = {},
): Promise<void> {
  if (!(await hasJoined(talos, node))) return change();
  // Asked once: before a worker's turn, since it may need none, and for the others after etcd.
  let found: Promise<readonly Storage[]> | undefined;
  const storage = () => {
    found ??= live
      ? Promise.resolve([])
      : waitFor("a Kubernetes API that says what storage there is", async () =>
          storageThatMisses(await anyApiServer(talos, node), node),
        );
    return found;
  };
  const leave = async (assertTurn?: () => Promise<void>) => {
    const assertSpared = async () => {
      await assertTurn?.();
      await waitUntilSpared(talos, node, allowQuorumLoss || live || forGood, forGood);
    };
    // 2.
    await assertSpared();
    if (!live && (assertTurn || !mends)) {
      const asked = await storage();
      if (asked.length > 0) {
        await takeCordonsBack(talos, node);
        await waitUntilWhole(node, asked, () => anyApiServer(talos, node));
      }
      // 3.
      await drain(talos, node, asked, drainTimeout, forGood);
      // 4.
      try {
        await assertSpared();
        if (!forGood) await noteInventory(talos, node);
      } catch (error) {
        if (!stopped.aborted) await takePodsAgain(talos, node);
        throw error;
      }
    }
    await change();
  };
  // 1.
  const takesTurn = node.role === "controlplane" || (await storage()).length > 0;
  return takesTurn ? inTurn(talos, node, leave) : leave(async () => {});
}

/** Step 5: installs another Talos and starts it through the firmware, as after a power cut. Returns the boot before. */
export async function install(
  talos: Talos,
  { node, allowQuorumLoss, reboot }: NodeToChange,
  image: string,
): Promise<string> {
  const boot = await waitFor(nameOf(node), () => talos.bootId(node.address));
  say(`installing ${image.replace(/^.*:/, "Talos ")}, then rebooting`);
  const flags = ["--image", image, "--drain=false", "--wait=false"];
  if (reboot !== "kexec") flags.push("--reboot-mode=powercycle");
  // Up to 1.12 Talos itself asks etcd, also where there is none yet.
  if (allowQuorumLoss || !(await hasJoined(talos, node))) flags.push("--force");
  // Killed during the installation, the node keeps its old Talos, and the next run installs again.
  await talos.call(node.address, ["upgrade", ...flags], { timeout: 3600 }).catch(async (error) => {
    if (!(error instanceof ProgramError)) throw error;
    // The connection may have ended with the reboot: only the node can tell.
    const isLeaving = await waitFor(nameOf(node), async () => {
      const [machine] = await talos.get<{ stage: string }>(node.address, "machinestatus");
      return machine?.spec.stage === "rebooting" || (await talos.bootId(node.address)) !== boot;
    });
    if (isLeaving) return;
    await takePodsAgain(talos, node);
    throw new Failure(
      `${nameOf(node)} did not install ${image}: ${error.message}. It runs on as before, and no further node was touched.`,
    );
  });
  return boot;
}

/** Step 5: stages a configuration and reboots. Returns the boot before. */
export async function rebootWith(
  talos: Talos,
  { node }: NodeToChange,
  machineConfig: string,
): Promise<string> {
  const boot = await waitFor(nameOf(node), () => talos.bootId(node.address));
  await applyConfig(talos, node, machineConfig, "staged");
  await talos.call(node.address, ["reboot", "--wait=false"]);
  return boot;
}

/** Step 5, without a reboot. Talos takes a moment to begin: until then the node is healthy as before. */
export async function changeLive(
  talos: Talos,
  node: NodeInput,
  machineConfig: string,
  restartsNothing: boolean,
): Promise<undefined> {
  const written = async () => {
    const types = node.role === "controlplane" ? ["kubeletspecs", "staticpods"] : ["kubeletspecs"];
    const all = await Promise.all(types.map((type) => talos.get(node.address, type)));
    return all
      .flat()
      .map(({ metadata }) => `${metadata.id} ${metadata.version}`)
      .join();
  };
  const before = restartsNothing ? "" : await waitFor(nameOf(node), written);
  await applyConfig(talos, node, machineConfig, "no-reboot");
  if (restartsNothing) return;
  const hasBegun = async () => {
    if ((await written()) === before) throw new NotYet("it has written no new pod yet");
  };
  // Not every change leads to a new pod or another kubelet.
  await waitFor(`${nameOf(node)} to begin with it`, hasBegun, { timeout: 3 }).catch((error) => {
    if (!(error instanceof Failure) || stopped.aborted) throw error;
  });
}

/** Step 5, for good: leaves etcd, wipes the node's configuration and data, and starts in maintenance mode. */
export async function reset(talos: Talos, node: NodeInput): Promise<void> {
  say(`resetting ${nameOf(node)}`);
  const volumes = await talos.get<{ location?: string }>(node.address, "volumestatus");
  const partitions = volumes.filter(({ spec }) => spec.location).map(({ metadata }) => metadata.id);
  // ETCD, CRI, KUBELET and LOG may have partitions of their own from Talos 1.14 on.
  const wiped = ["STATE", "EPHEMERAL", "ETCD", "CRI", "KUBELET", "LOG"].filter((label) =>
    partitions.includes(label),
  );
  const labels = wiped.flatMap((label) => ["--system-labels-to-wipe", label]);
  await talos.call(node.address, ["reset", "--graceful", "--reboot", "--wait=false", ...labels]);
  await waitFor(
    `${nameOf(node)} to come back in maintenance mode`,
    async () => {
      if ((await talos.identify(node)) === "configured") throw new NotYet("it is being reset");
    },
    { remedy: "See the machine's console. Running this again carries on." },
  );
}

export async function applyConfig(
  talos: Talos,
  node: NodeInput,
  machineConfig: string,
  mode: "first" | "staged" | "no-reboot",
): Promise<void> {
  const file = ["apply-config", "--file", "/dev/stdin"];
  const call = { input: machineConfig, timeout: 60 };
  const applied =
    mode === "first"
      ? talos.maintenance(node.address, file, call)
      : talos.call(node.address, [...file, `--mode=${mode}`], call);
  await applied.catch(async (error) => {
    if (!(error instanceof ProgramError)) throw error;
    if (mode === "staged") await takePodsAgain(talos, node);
    // What Talos says may quote the config.
    const [, said = "the node does not answer"] =
      /desc = ([^"`']{0,200})/.exec(error.message) ?? [];
    throw new Failure(
      `${nameOf(node)} does not take its configuration: ${said.trim()}. No further node was touched.`,
    );
  });
}

/**
 * Steps 6 and 7, which every change of a node ends with, also one that found nothing to do: a run that was killed may
 * have left the node ill. With `before`, the boot before, the node has to have rebooted.
 */
export async function prove(
  talos: Talos,
  { node, reboot }: NodeToChange,
  declared: Declared,
  before?: string,
): Promise<void> {
  const lookAt = `See the machine's console, or talosctl -n ${node.address} dmesg. Then run pulumi up again.`;
  const installs = declared.machineConfig === undefined;
  // 6. Servers take minutes for their firmware.
  if (before) {
    const start = performance.now();
    const comesBack = async () => {
      const boot = await talos.bootId(node.address).catch(async (error: Error) => {
        if ((await talos.identify(node)) === "maintenance") throw cameBackEmpty(node);
        throw error;
      });
      if (boot === before) throw new NotYet("it has not rebooted yet");
      await talos.identify(node); // a Failure where another machine got its address
    };
    const hint =
      installs && reboot !== "kexec"
        ? `If it only starts without its firmware, write reboot: kexec in its entry. ${lookAt}`
        : lookAt;
    await waitFor(
      `${nameOf(node)} to come back`,
      () =>
        comesBack().catch((error: Error) => {
          if (performance.now() - start > 300_000 && !(error instanceof Failure))
            error.message += ". Does its screen show a question?";
          throw error;
        }),
      { times: installs ? 3 : 1, remedy: hint },
    );
  }
  await waitFor(
    `what ${nameOf(node)} runs`,
    async () => {
      const [difference, ...more] = await differences(talos, node, declared);
      if (!difference) return;
      if (difference.in === "configuration")
        throw new NotYet([difference, ...more].map(({ text }) => text).join("; "));
      if (!before) throw otherTalos(node, difference);
      await takePodsAgain(talos, node);
      throw new Failure(
        `${nameOf(node)} came back with its old system: ${difference.text}. Either the new one did not boot, or Talos took the installation back because the ` +
          `old one could not shut down, for example at a busy volume. No further node was touched. ${lookAt}`,
      );
    },
    { remedy: lookAt },
  );
  // 7.
  if (!(await hasJoined(talos, node))) return;
  await waitFor(
    `${nameOf(node)} to be healthy`,
    async () => {
      const { kubernetes, own } = await assertHealthy(talos, node, before);
      const missing = await missingFrom(talos, node, kubernetes, own);
      if (missing.length > 0)
        throw new NotYet(
          `since it rebooted it lacks ${missing.join(", ")}. What is meant to be gone: kubectl annotate node ${node.hostname} ${inventoryMark}-`,
        );
      const problems = node.role === "controlplane" ? await controlPlaneProblems(kubernetes) : [];
      if (problems.length > 0) throw new NotYet(problems.join("; "));
      await uncordon(kubernetes, own);
    },
    { remedy: `No further node was touched. ${lookAt}` },
  );
}

/** Somebody changed it by hand, or a run that would have was never finished. */
export const otherTalos = (node: NodeInput, { text }: Difference) =>
  new Failure(
    `${nameOf(node)} is left as it is: ${text}. First run npm run operation -- upgrade-talos ${node.hostname}.`,
  );

/** Where a node is not what is declared. */
export interface Difference {
  readonly in: "Talos" | "schematic" | "configuration";
  readonly text: string;
}

/** How a node differs from what is declared. It names no values, since any may be a secret. */
export async function differences(
  talos: Talos,
  { address }: NodeInput,
  declared: Declared,
): Promise<Difference[]> {
  const { talosVersion, schematicId, machineConfig } = declared;
  const [running, configs] = await Promise.all([
    talosVersion === undefined ? undefined : talos.running(address),
    machineConfig === undefined ? undefined : talos.configs(address),
  ]);
  const found: Difference[] = [];
  if (running && running.version !== talosVersion)
    found.push({
      in: "Talos",
      text: `Talos ${running.version} runs, and ${talosVersion} is declared`,
    });
  if (running && running.schematic !== schematicId) {
    const [runs, wanted] = [running.schematic, schematicId].map((id) => `${id?.slice(0, 12)}…`);
    found.push({ in: "schematic", text: `it runs the schematic ${runs}, and not ${wanted}` });
  }
  const changes = configs ? changesBetween(configs.active, machineConfig ?? "") : [];
  if (changes.length > 0)
    found.push({
      in: "configuration",
      text: `its configuration differs in ${placesOf(changes).join(", ")}`,
    });
  return found;
}

const cameBackEmpty = (node: NodeInput) =>
  new Failure(
    `${nameOf(node)} came back in maintenance mode: it lost its disk, or boots from another one. To set it up again see that installDisk still names the right disk ` +
      `(talosctl -n ${node.address} get disks --insecure), and raise its generation in the stack file. ` +
      "No further node was touched.",
  );

/** Cordons a node and evicts its pods, within their disruption budgets. If that fails, pods may come again. */
async function drain(
  talos: Talos,
  node: NodeInput,
  storage: readonly Storage[],
  timeout: number,
  forGood: boolean,
): Promise<void> {
  const { kubernetes, nodes } = await waitFor(
    "a Kubernetes API to drain the node through",
    async () => {
      const server = await anyApiServer(talos, node);
      return { kubernetes: server, nodes: await server.nodes() };
    },
  );
  const own = findNode(nodes, node);
  if (!own) return say(`${nameOf(node)} has no Kubernetes Node, so there is nothing to drain`);
  const why = whyNotReady(own);
  // Its pods are away already, and what is about to be done may bring them back.
  if (why && !forGood) return say(`not drained: ${why}`);
  const blocking = ({ spec }: KubernetesNode) =>
    (spec.taints ?? []).filter(({ effect }) => effect !== "PreferNoSchedule").map(({ key }) => key);
  const others = nodes.filter(
    (other) =>
      other !== own &&
      !other.spec.unschedulable &&
      !whyNotReady(other) &&
      blocking(other).every((key) => blocking(own).includes(key)),
  );
  if (others.length === 0 && !forGood) return say("not drained: no other node can take its pods");
  await assertNothingBlocks(kubernetes, storage, node, own, forGood);
  if (!own.spec.unschedulable) await cordon(kubernetes, own);
  say(`draining ${own.metadata.name}`);
  // A pod that was deleted and does not end is on a broken kubelet, and ends with the reboot.
  const flags = ["--ignore-daemonsets", "--delete-emptydir-data", `--timeout=${timeout}s`];
  flags.push(`--skip-wait-for-delete-timeout=${Math.ceil(timeout / 2)}`);
  const evict = async () => {
    const server = await anyApiServer(talos, node);
    await server
      .kubectl(["drain", own.metadata.name, ...flags], { timeout: timeout + 30 })
      .catch((error: Error) => {
        // The API server that was asked may be lost meanwhile, and another one goes on.
        if (
          /connection to the server|unable to connect|connection refused|\bEOF\b/i.test(
            error.message,
          )
        )
          throw error;
        throw error instanceof ProgramError ? new Failure(error.message) : error;
      });
  };
  try {
    await waitFor(`${nameOf(node)} to be drained`, evict);
    // An attached volume looks like a disk of the node. Those of a DaemonSet stay attached.
    const detached = async () => {
      const { status } = (await (await anyApiServer(talos, node)).nodeOf(node)) ?? own;
      if (status.volumesAttached?.length)
        throw new NotYet(`${status.volumesAttached.length} are attached`);
    };
    await waitFor(`the volumes of ${own.metadata.name} to be detached`, detached, {
      timeout: 60,
    }).catch((error) => {
      if (!(error instanceof Failure) || stopped.aborted) throw error;
    });
  } catch (error) {
    if (!(error instanceof Failure) || stopped.aborted) throw error;
    await takePodsAgain(talos, node);
    const reasons = [
      ...new Set(
        error.message.match(/Cannot evict[^.]*\.|cannot delete [^:]*: [^\s,]+/g) ?? [error.message],
      ),
    ].join(" ");
    const named = [...error.message.matchAll(/pods\/"([^"]+)" -n "([^"]+)"/g)].map(
      ([, pod, namespace]) => `${namespace}/${pod}`,
    );
    throw new Failure(
      `${nameOf(node)} is left as it is, since its pods cannot leave: ${[[...new Set(named)].join(", "), reasons].filter(Boolean).join(": ")} ` +
        "See docs/runbook.md#a-node-that-cannot-be-drained.",
    );
  }
}
