/**
 * Brings one node to the declared Talos version and schematic. Killed anywhere, the next `pulumi up` begins
 * at step 1, and finds done what was done.
 *   1. Who is there? A machine without a configuration has nothing to upgrade
 *   2. Does it run what is declared? Then only the proof may be left, by a run that ended early
 *   3. Is there a way to it, and a snapshot of etcd?
 *   4. Pull the image, while the node still works
 *   5. When the cluster can spare the node, install it, and see what came back: restart-node.ts
 */
import { minorOf, pairProblem, talosPathProblem } from "../config/versions.ts";
import { hasJoined } from "./etcd.ts";
import { beginChange, endChange, isUnproven } from "./marks.ts";
import { install, type NodeToChange, prove, whenSpared } from "./restart-node.ts";
import { run } from "./run.ts";
import { type BackupInput, backUp } from "./snapshot-etcd.ts";
import type { NodeInput, Talos } from "./talos.ts";
import { Failure, NotYet, nameOf, say, waitFor } from "./wait.ts";

export interface UpgradeTalosInput extends NodeToChange, BackupInput {
  readonly talosVersion: string;
  readonly schematicId: string;
  readonly installerImage: string;
}

export async function upgradeTalos(input: UpgradeTalosInput, talos: Talos): Promise<string> {
  const { node, talosVersion, schematicId, installerImage: image } = input;
  const declared = { talosVersion, schematicId };

  // 1.
  const found = await waitFor(nameOf(node), () => talos.identify(node), {
    remedy: unreachable(node),
  });
  if (found === "maintenance" || (await talos.whyNotInstalled(node.address)))
    return `${nameOf(node)} waits for its first configuration.`;

  // 2.
  const before = await waitFor(`what ${nameOf(node)} runs`, () => runningNow(talos, node));
  if (before.version === talosVersion && before.schematic === schematicId) {
    // Otherwise its configuration, which comes later, may be what mends it.
    if (await isUnproven(talos, node)) await prove(talos, input, declared);
    return `${nameOf(node)} runs Talos ${talosVersion}.`;
  }

  // 3.
  const [otherPair, otherBoot, isIn] = await Promise.all([
    kubernetesProblem(talos, node, before.version, talosVersion),
    bootProblem(talos, node, image),
    hasJoined(talos, node),
  ]);
  const problems = [talosPathProblem(before.version, talosVersion), otherPair, otherBoot].filter(
    Boolean,
  );
  if (problems.length > 0)
    throw new Failure(`${nameOf(node)} is left as it is: ${problems.join(". ")}.`);
  if (isIn) await backUp(talos, input, node, `before-talos-${talosVersion}`);

  // 4.
  say(`pulling ${image}`);
  await talos
    .call(node.address, ["image", "pull", "--namespace", "system", image], { timeout: 3600 })
    .catch((error: Error) => {
      const why = error.message.split(`${image}: `).at(-1); // each layer names the image again
      throw new Failure(
        `${nameOf(node)} is left as it is, since it cannot pull ${image}: ${why}. Does it reach the registry?`,
      );
    });

  // 5.
  const mark = await beginChange(talos, node);
  await whenSpared(talos, input, async () => {
    await prove(talos, input, declared, await install(talos, input, image));
  });
  await endChange(talos, node, mark);
  return `${nameOf(node)} went from Talos ${before.version} to ${talosVersion}.`;
}

// reconfigure.ts imports this file, too.
if (process.argv[1]?.endsWith("upgrade-talos.ts")) run(upgradeTalos);

async function runningNow(
  talos: Talos,
  { address }: NodeInput,
): Promise<{ version: string; schematic: string }> {
  const [machine] = await talos.get<{ stage: string }>(address, "machinestatus");
  if (machine && !["running", "booting"].includes(machine.spec.stage))
    throw new NotYet(`it is ${machine.spec.stage}`);
  const running = await talos.running(address);
  // From 1.14 on a machine that installs Talos says that it is booting.
  if (minorOf(running.version) >= minorOf("v1.14")) {
    const [installation] = await talos.get<{ phase: string }>(address, "unattendedinstallstatuses");
    if (installation && installation.spec.phase !== "installed")
      throw new NotYet(`its installation is ${installation.spec.phase}`);
  }
  return running;
}

/** Talos goes first: until Kubernetes follows, the old one runs on the new Talos. */
async function kubernetesProblem(
  talos: Talos,
  { address }: NodeInput,
  from: string,
  to: string,
): Promise<string | undefined> {
  if (minorOf(from) === minorOf(to)) return undefined;
  const [kubelet] = await waitFor("its kubelet", () =>
    talos.get<{ image?: string }>(address, "kubeletspecs"),
  );
  const version = /:(v\d+\.\d+\.\d+)/.exec(kubelet?.spec.image ?? "")?.[1];
  return (
    version && pairProblem(to, version)?.concat(`, and ${version} runs: upgrade Kubernetes first`)
  );
}

/** Whether a machine boots with SecureBoot is decided when it is installed. */
async function bootProblem(
  talos: Talos,
  node: NodeInput,
  image: string,
): Promise<string | undefined> {
  const [state] = await waitFor(nameOf(node), () =>
    talos.get<{ secureBoot?: boolean; pcrSigningKeyFingerprint?: string }>(
      node.address,
      "securitystate",
    ),
  );
  const runs = Boolean(state?.spec.secureBoot || state?.spec.pcrSigningKeyFingerprint);
  if (runs === image.includes("-secureboot/")) return undefined;
  return (
    `it was installed ${runs ? "with" : "without"} SecureBoot, and no upgrade changes that. Set secureBoot to ${runs}, or ` +
    "install the machine again"
  );
}

export const unreachable = ({ address }: NodeInput) =>
  `Is it switched on, and reachable from here at ${address}, port 50000? A node that will be off for long: comment its line out until it returns.`;
