/** Checks that a green run survives the next boot, even if all machines boot at once. */
import type { Machine } from "../model/machine.ts";
import type { Simulation } from "../simulation.ts";

/** Describes the data of each volume that is ready, by the volume's ID. */
export function readyVolumesOf({ volumes }: Machine): Map<string, string> {
  const ids = Object.keys(volumes.statuses).filter((id) => volumes.isReady(id));
  return new Map(ids.map((id) => [id, volumes.identityOf(id)]));
}

/** Lists the volumes from `readyVolumesOf` that have failed since then, or show other data. */
export const findChangedVolumes = ({ hostname, volumes }: Machine, before: Map<string, string>) =>
  [...before]
    .filter(([id, identity]) => volumes.identityOf(id) !== identity)
    .map(([id, identity]) => `${id} of ${hostname} was ${identity}: ${volumes.identityOf(id)}`);

/**
 * Cuts the power of all machines, and expects the same nodes and volumes afterwards. A run says
 * nothing about a paused node, so that node stays on.
 *
 * @throws {ViolationError} With the history that led to it.
 */
export function assertSurvivesPowerCut(sim: Simulation): void {
  const isWorking = (machine: Machine) => machine.isHealthy && machine.isReachable;
  const machines = sim.stack.nodes
    .filter(({ paused }) => !paused)
    .map(({ hostname }) => sim.machine(hostname));
  const before = machines.filter(isWorking).map((each) => [each, readyVolumesOf(each)] as const);
  // Such a kubelet dies without a power cut too, and later than any run watches its node.
  const { minReadySeconds } = sim.stack.declare().cluster;
  const diesLate = ({ harm }: Machine) =>
    harm?.breaks === "kubelet" && harm.seconds > minReadySeconds;
  for (const { hostname } of machines) sim.powerCycle(hostname);
  sim.wait(sim.cluster.rebootSeconds + 180);

  const problems = before.flatMap(([machine, volumes]) => {
    const { stateError = "it is not healthy" } = machine.volumes;
    const isBack = diesLate(machine) ? machine.runsServices : isWorking(machine);
    if (!isBack) return `${machine.hostname} is not back: ${stateError}`;
    return findChangedVolumes(machine, volumes);
  });
  sim.assert(problems.length === 0, `power cut: ${problems.join(", ")}`);
}
