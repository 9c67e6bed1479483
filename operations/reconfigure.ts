/**
 * Brings a node to its declared machine configuration. Killed anywhere, the next `pulumi up` begins at step 1.
 *   1. Who is there? A machine in maintenance mode gets its first configuration: first-configuration.ts
 *   2. A worker is upgraded first. Of control plane nodes all have been, and Kubernetes after them
 *   3. What would change, and does it need a reboot?
 *   4. When the cluster can spare the node, it gets the configuration, and is looked at: restart-node.ts
 *   5. If it is not healthy with that, it gets the old one back, and no further node is touched
 */
import {
  changesBetween,
  isForInstallation,
  needingReboot,
  placesOf,
  restartsNothing,
} from "../config/machine-config.ts";
import { endpointIn, unchangeable } from "../config/unchangeable.ts";
import { answers, silentEndpoint } from "./endpoint.ts";
import { hasJoined } from "./etcd.ts";
import { configureNew } from "./first-configuration.ts";
import { beginChange, endChange, isUnproven } from "./marks.ts";
import {
  applyConfig,
  changeLive,
  differences,
  otherTalos,
  prove,
  rebootWith,
  whenSpared,
} from "./restart-node.ts";
import { run } from "./run.ts";
import { type UpgradeTalosInput, unreachable, upgradeTalos } from "./upgrade-talos.ts";
import { Failure, NotYet, nameOf, say, stopped, waitFor } from "./wait.ts";

export interface ReconfigureInput extends UpgradeTalosInput {
  /** Raised by the owner when the machine came back with an empty disk. */
  readonly generation: number;
  /** The mark that a run which ended early has left on the node. */
  readonly unfinished?: string;
  /** With the cluster's secrets. */
  readonly machineConfig: string;
}

run<ReconfigureInput>(async (input, talos) => {
  const { node, machineConfig, talosVersion, schematicId } = input;
  // 1.
  const found = await waitFor(nameOf(node), () => talos.identify(node), {
    remedy: unreachable(node),
  });
  if (found === "maintenance") {
    const hasInstalled = await configureNew(input, talos);
    if (hasInstalled) return `${nameOf(node)} got its first configuration.`;
  } else if (await talos.whyNotInstalled(node.address)) {
    await applyConfig(talos, node, machineConfig, "no-reboot");
    await waitFor(`${nameOf(node)} to install Talos`, async () => {
      const why = await talos.whyNotInstalled(node.address);
      if (why) throw new NotYet(why);
    });
    // An installation that had begun went on with the image that was declared then.
    await upgradeTalos(input, talos);
    return `${nameOf(node)} got its first configuration.`;
  }

  // 2.
  if (node.role === "worker") say(await upgradeTalos(input, talos));

  // 3.
  const [{ active, kept }, isIn, [other]] = await Promise.all([
    waitFor(`the machine config of ${nameOf(node)}`, () => talos.configs(node.address)),
    hasJoined(talos, node),
    waitFor(nameOf(node), () => differences(talos, node, { talosVersion, schematicId })),
  ]);
  const changes = changesBetween(active, machineConfig);
  if (changes.length === 0) {
    // One that was staged for the next boot, and is declared no longer, must not come into force then.
    if (changesBetween(kept, machineConfig).length > 0)
      await applyConfig(talos, node, machineConfig, "no-reboot");
    await prove(talos, input, input);
    await endChange(talos, node, input.unfinished);
    return `${nameOf(node)} has its declared configuration.`;
  }
  if (isIn) {
    const problems = unchangeable(active, machineConfig);
    const endpoint = endpointIn(machineConfig);
    if (endpoint && endpoint !== endpointIn(active) && !(await answers(endpoint)))
      problems.push(silentEndpoint(endpoint));
    if (problems.length > 0)
      throw new Failure(
        `${nameOf(node)} is left as it is:\n${problems.map((problem) => `- ${problem}.`).join("\n")}`,
      );
  }
  if (other) throw otherTalos(node, other);
  const places = placesOf(changes).join(", ");
  const forReboot = placesOf(needingReboot(changes, talosVersion)).join(", ");

  // The image, after each upgrade. No node becomes ill by that, and an earlier run has proved that it is well.
  if (changes.every(isForInstallation) && !input.unfinished && !(await isUnproven(talos, node))) {
    await applyConfig(talos, node, machineConfig, "no-reboot");
    return `${nameOf(node)} was changed: ${places}.`;
  }

  // 4.
  const takeEffect = async (config: string) => {
    const boot = forReboot
      ? await rebootWith(talos, input, config)
      : await changeLive(talos, node, config, restartsNothing(changes));
    await prove(talos, input, { machineConfig: config }, boot);
  };
  const change = async () => {
    say(`changing ${places}${forReboot && `, by a reboot for ${forReboot}`}`);
    try {
      await takeEffect(machineConfig);
    } catch (error) {
      // 5. So the configuration that Pulumi remembers is the one that the node has, also after a failure.
      if (!(error instanceof Failure) || stopped.aborted) throw error;
      say(`${error.message} Giving it its old configuration back`);
      const isBack = await takeEffect(active).then(
        () => true,
        (also: Error) => say(also.message),
      );
      if (isBack) await endChange(talos, node, input.unfinished);
      throw new Failure(
        `${nameOf(node)} was not healthy with its new configuration (${places}), and ${isBack ? "has its old one back" : "not with its old one either"}. ` +
          error.message,
      );
    }
  };
  await beginChange(talos, node);
  if (!forReboot && restartsNothing(changes)) await change();
  else await whenSpared(talos, input, change, { live: !forReboot, mends: true });
  await endChange(talos, node, input.unfinished);
  return `${nameOf(node)} was changed${forReboot && ", with a reboot"}: ${places}.`;
});
