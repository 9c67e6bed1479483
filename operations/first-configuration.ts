/**
 * The first configuration of a machine. Talos is installed by it only where there is none, and refuses upgrades in
 * maintenance mode, so a machine that was a node before is looked at first.
 *   1. What is on its disk?
 *   2. A control plane node joins etcd by itself: are its members well, and all declared?
 *   3. Data of another cluster, or a Talos that cannot take part in this one, is the owner's to delete
 *   4. The Talos on the disk starts with the configuration, and is upgraded
 */
import { renderForOlderTalos } from "../config/render.ts";
import { minorOf } from "../config/versions.ts";
import { answers } from "./endpoint.ts";
import {
  etcdState,
  findMember,
  isMemberOf,
  type Member,
  memberProblems,
  membersBy,
  strangersFailure,
  undeclaredMembers,
} from "./etcd.ts";
import { apiServer } from "./kubernetes.ts";
import type { ReconfigureInput } from "./reconfigure.ts";
import { applyConfig } from "./restart-node.ts";
import { readTable, type Talos } from "./talos.ts";
import { upgradeTalos } from "./upgrade-talos.ts";
import { Failure, NotYet, nameOf, say, waitFor } from "./wait.ts";

/** Returns whether Talos was installed by it. */
export async function configureNew(input: ReconfigureInput, talos: Talos): Promise<boolean> {
  const { node, controlPlane, machineConfig, talosVersion } = input;
  // 1.
  const installed = await waitFor(`what is on the disk of ${nameOf(node)}`, () =>
    talos.installed(node.address),
  );

  // 2. A new machine need not wait for others that are being installed: where a cluster runs, somebody listens.
  const others = (controlPlane ?? []).filter(({ hostname }) => hostname !== node.hostname);
  const listening = await Promise.all(others.map(({ address }) => answers(apiServer(address))));
  const member = await waitFor("the other control plane nodes", async () => {
    if (!installed && !listening.includes(true)) return undefined;
    const found = await findMember(talos, others);
    if (installed && !found.member && found.unknown.length > 0)
      throw new NotYet(found.unknown.join("; "));
    return found.member;
  });
  const members = member
    ? await waitFor("etcd's members", () => membersBy(talos, member.address))
    : [];
  const isOwn = (one: Member) => isMemberOf(node, one);
  if (member) {
    const strangers = undeclaredMembers(members, controlPlane ?? []);
    if (strangers.length > 0) throw strangersFailure(strangers);
    await waitFor(
      `etcd to take ${nameOf(node)} as a member`,
      async () => {
        // Its own former member is taken out of etcd by Talos when the node joins again.
        const known = (await membersBy(talos, member.address)).filter((one) => !isOwn(one));
        const problems = await memberProblems(talos, known, member.address);
        if (problems.length > 0) throw new NotYet(problems.join("; "));
      },
      {
        remedy:
          "etcd takes no new member while one of its members is down. Bring that one back; or, where its machine is gone for good, take it out of the stack " +
          "file and run npm run remove-node -- <hostname> --lost.",
      },
    );
  }

  // 3.
  if (!installed) {
    await applyConfig(talos, node, machineConfig, "first");
    return true;
  }
  say(`Talos ${installed.version} is on its disk`);
  // What this stack set up before is the node's own.
  const wasHere = process.env.PULUMI_COMMAND_STDOUT !== undefined || members.some(isOwn);
  if (installed.data && node.role === "controlplane" && !wasHere) {
    throw new Failure(
      `${nameOf(node)} still has the data of a cluster on its disk, and its etcd would start with that, as another cluster. If nobody needs it, delete it: ` +
        `talosctl -n ${node.address} wipe disk ${installed.data} --insecure --drop-partition. Then run pulumi up again.`,
    );
  }
  // An older one would join etcd with a version that etcd refuses, and leave a member behind that blocks all others.
  const isOlder =
    minorOf(installed.version) < minorOf(talosVersion) &&
    minorOf(installed.version) >= minorOf("v1.12") &&
    !installed.data;
  if (minorOf(installed.version) !== minorOf(talosVersion) && (member || !isOlder)) {
    throw new Failure(
      `${nameOf(node)} has Talos ${installed.version} on its disk, which cannot ${member ? "join" : "become part of"} a cluster with ${talosVersion}. Delete it: ` +
        `talosctl -n ${node.address} wipe disk ${installed.disk} --insecure --skip-volume-check. Then switch the machine off, and on again with the ISO image ` +
        `of ${talosVersion}, and run pulumi up again.`,
    );
  }

  // 4. An older one does not understand today's configurations, and gets its own after the upgrade.
  await applyConfig(
    talos,
    node,
    isOlder ? await renderForOlderTalos(node, machineConfig) : machineConfig,
    "first",
  );
  await waitFor(`${nameOf(node)} to start`, async () => {
    if ((await talos.identify(node)) === "maintenance")
      throw new NotYet("it is still in maintenance mode");
    const services = readTable(await talos.call(node.address, ["service"]));
    if (services.find(({ SERVICE: name }) => name === "cri")?.HEALTH !== "OK")
      throw new NotYet("its containers cannot run yet");
    if (member && (await etcdState(talos, node)) === "waiting")
      throw new NotYet("it has not joined etcd yet");
  });
  await upgradeTalos(input, talos);
  return false;
}
