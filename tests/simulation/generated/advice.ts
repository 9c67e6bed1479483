/**
 * A simulated user who does what phoebe's errors say. The user takes the first step that a stop
 * prints, and that step must work.
 */

import type { Simulation } from "../simulation.ts";
import type { RunResult } from "../user.ts";

/** A command that the user runs again after each step. */
export type Command = () => Promise<RunResult>;

/** Where an instruction is in the output. */
interface Printed {
  /** The first group of the instruction's pattern. */
  readonly value: string;
  /** What precedes the instruction on its line. */
  readonly before: string;
  readonly output: string;
}

/** An instruction that a stop may print. When phoebe gets a new one, add it to `advice`. */
interface Advice {
  readonly name: string;
  /** It matches from where the instruction begins, which decides what the user reads first. */
  readonly pattern: RegExp;
  /** Whether its condition holds, if the text states one. */
  readonly isFor?: (sim: Simulation, printed: Printed) => boolean;
  /** @param others - For the stops of a command that it starts, which must not lead back to it. */
  readonly follow: (sim: Simulation, printed: Printed, others: readonly Advice[]) => unknown;
}

/** It leaves out the command of a revert, which the scenarios make by themselves. */
const oneRunPattern = /(?<!, and run:\n +)PHOEBE_ALLOW=(\S*\w)/;
const lastingPattern = /phoebe:allow.*((?:\n +- \S+)+)/;

/** The value of `PHOEBE_ALLOW` that an error prints. */
export const oneRunNamesIn = (error: string) => oneRunPattern.exec(error)?.[1]?.split(",") ?? [];

/** The names that an error offers for the stack file: in a list, or those for one run. */
export const lastingNamesIn = (error: string) =>
  lastingPattern.exec(error)?.[1]?.split(/\s+- /).slice(1) ??
  (error.includes("phoebe:allow") ? oneRunNamesIn(error) : []);

const namedIn = (sim: Simulation, text: string) =>
  sim.stack.nodes.filter(({ hostname }) => text.includes(hostname));

const cutOffIn = (sim: Simulation, text: string) =>
  namedIn(sim, text).filter(({ hostname }) => sim.machine(hostname).active?.breaks.access);

const firewalledIn = (sim: Simulation, text: string) =>
  namedIn(sim, text).filter(({ hostname }) => sim.machine(hostname).active?.blocksEtcd);

/** The node that the run was waiting for is named last. */
const pausableIn = (sim: Simulation, text: string) =>
  namedIn(sim, text.split(/waiting for/).at(-1) ?? "").filter(
    ({ role }) => role === "worker" || !text.includes("without a worker"),
  );

const lostIn = ({ value, before }: Printed) =>
  /(\w+) \S+ is unreachable/.exec(before)?.[1] ?? value;

/** "Run pulumi up", when that is what has stopped. It comes last, whatever else is printed. */
const repeatUp: Advice = {
  name: "run again",
  pattern: /$(?<=run pulumi up.*)/is,
  follow: (sim) => sim.wait(300),
};

const advice: readonly Advice[] = [
  {
    name: "run again",
    pattern: /\brun (this|it|pulumi up) again/i,
    follow: (sim) => sim.wait(300),
  },
  {
    name: "pulumi up",
    pattern: /\brun pulumi up(?! again)/i,
    follow: (sim, _, others) => runWithAdvice(sim, () => sim.up(), [...others, repeatUp]),
  },
  {
    name: "uncordon",
    pattern: /Unpause or uncordon them/,
    follow(sim, { before }) {
      // A node that is halfway through its removal is no longer in the stack.
      for (const hostname of before.split("cordoned:").at(-1)?.match(/\w+/g) ?? []) {
        const [node] = namedIn(sim, hostname);
        if (node?.paused) node.paused = false;
        else sim.uncordonByHand(hostname);
      }
      sim.wait(300);
    },
  },
  {
    name: "PHOEBE_ALLOW",
    pattern: oneRunPattern,
    follow({ user }, { output }) {
      user.exported = { ...user.exported, allow: oneRunNamesIn(output) };
    },
  },
  {
    name: "phoebe:allow",
    pattern: lastingPattern,
    follow({ stack }, { output }) {
      stack.allow = [...stack.allow, ...lastingNamesIn(output)];
    },
  },
  {
    name: "--erase-data",
    pattern: /--erase-data/,
    follow({ user }, { output }) {
      const names = [...output.matchAll(/--erase-data (\S+)/g)].map(([, name]) => name as string);
      user.eraseData = [...user.eraseData, ...names];
    },
  },
  {
    name: "one minor version",
    pattern: /one minor version at a time.*first (v1\.\d+)/,
    follow(sim, { value, before }) {
      const version = `${value}.0`;
      if (before.includes("Kubernetes")) sim.stack.kubernetesVersion = version;
      else for (const node of namedIn(sim, before)) node.talosVersion = version;
    },
  },
  {
    name: "an earlier patch version",
    pattern: /If (v1\.\d+)\S+ does not start, declare an earlier patch version/,
    follow: ({ stack }, { value }) => Object.assign(stack, { kubernetesVersion: `${value}.0` }),
  },
  {
    name: "keep the running version",
    pattern: /set phoebe:(\w+Version to v[\d.]+\d)/,
    // "To keep that" is not for a user who has reverted the version on purpose, and can go back.
    isFor: ({ cluster }, { value, output }) =>
      !output.includes("To downgrade") ||
      cluster.history.some(({ text }) => text.endsWith(`${value.split(" ").at(-1)} by hand`)),
    follow({ stack }, { value }) {
      const [key, version] = value.split(" to ") as [string, string];
      Object.assign(stack, { [key]: version });
    },
  },
  {
    name: "keep the running pod subnet",
    pattern: /declare the running value/,
    isFor: (_, { before }) => before.includes("pod subnets"),
    follow(sim, { before }) {
      const hostnames = namedIn(sim, before).map(({ hostname }) => hostname);
      if (before.includes("It is 172.20.")) sim.stack.patch("podSubnet", ...hostnames);
      else sim.stack.revert("podSubnet", ...hostnames);
    },
  },
  {
    name: "reset at the console",
    pattern: /reset at its console/,
    isFor: (sim, { before }) => cutOffIn(sim, before).length > 0,
    follow(sim, { before }) {
      for (const node of cutOffIn(sim, before)) {
        sim.wipe(node.hostname);
        Object.assign(node, { paused: false, generation: node.generation + 1 });
      }
      sim.wait(60);
    },
  },
  {
    name: "correct a member's firewall by hand",
    pattern: /talosctl -n <ip> edit machineconfig/,
    isFor: (sim, { before }) => firewalledIn(sim, before).length > 0,
    follow(sim, { before }) {
      for (const { hostname } of firewalledIn(sim, before))
        sim.drift(hostname, "correctEtcdFirewall");
      sim.wait(60);
    },
  },
  {
    name: "move the endpoint",
    pattern: /Declare it again, and move the endpoint first/,
    follow(sim, { before }, others) {
      const { nodes, removed } = sim.stack;
      nodes.push(...[...removed.values()].filter(({ hostname }) => before.includes(hostname)));
      sim.stack.revert("removeVirtualIp");
      return runWithAdvice(sim, () => sim.up(), others);
    },
  },
  {
    name: "repair the API before a removal",
    pattern: /declare (\w+) again with paused: true/,
    follow(sim, { value }, others) {
      const node = sim.stack.removed.get(value);
      if (node) sim.stack.nodes.push(Object.assign(node, { paused: true }));
      return runWithAdvice(sim, () => sim.up(), others);
    },
  },
  {
    name: "unpause",
    pattern: /Remove paused: true/,
    isFor: (sim, { before, output }) =>
      !output.includes("If it cannot be repaired") ||
      sim.stack.nodes.some(({ hostname, paused }) => !paused && !sim.machine(hostname).isHealthy) ||
      !namedIn(sim, before).some(({ hostname }) => sim.machine(hostname).isBrokenByConfig),
    follow(sim, { before }) {
      for (const node of namedIn(sim, before)) node.paused = false;
    },
  },
  {
    name: "pause",
    pattern: /(?<!Remove )paused: true/,
    isFor: (sim, { before }) =>
      !before.includes("without a worker") || pausableIn(sim, before).length > 0,
    follow(sim, { before }) {
      for (const node of pausableIn(sim, before)) node.paused = true;
    },
  },
  {
    name: "remove-node --lost",
    pattern: /remove-node (\S+) --lost/,
    isFor: (sim, printed) =>
      !printed.before.includes("If its disk is gone") ||
      namedIn(sim, lostIn(printed)).some(({ hostname }) => !sim.machine(hostname).active),
    follow: (sim, printed) => sim.removeNode(lostIn(printed), "lost"),
  },
  {
    name: "remove-node --lost, for the second lost disk",
    pattern: /If it is waiting to join too, do that for (\w+)/,
    isFor: (sim, { before }) =>
      namedIn(sim, before)
        .map(({ hostname }) => sim.machine(hostname))
        .some(({ active, etcdData }) => active && !etcdData),
    follow: (sim, { value }) => sim.removeNode(value, "lost"),
  },
  {
    name: "remove-node --reset",
    pattern: /run phoebe remove-node (\w+) (with )?--reset/,
    follow(sim, { value }, others) {
      // A step on the way may remove it as lost.
      const { history } = sim.cluster;
      const start = history.length;
      const isRemoved = () =>
        history.slice(start).some(({ text }) => text.includes(`${value} --lost: succeeded`));
      const remove = () => (isRemoved() ? sim.up() : sim.removeNode(value, "reset"));
      return runWithAdvice(sim, remove, others);
    },
  },
  {
    name: "phoebe restore",
    pattern: /phoebe restore/,
    follow: (sim, _, others) => runWithAdvice(sim, () => sim.restore(), others),
  },
];

/** The instructions in an output, in the order in which they are printed. */
function stepsIn(output: string, known: readonly Advice[]) {
  const found = known.flatMap((step) => {
    const match = step.pattern.exec(output);
    if (!match) return [];
    const { index } = match;
    const before = output.slice(output.lastIndexOf("\n", index) + 1, index);
    return { ...step, index, printed: { value: match[1] ?? "", before, output } };
  });
  return found.sort((a, b) => a.index - b.index);
}

/** The name of the first step that an error prints, such as `run again` or `pause`. */
export const firstStepIn = (error: string) => stepsIn(error, advice)[0]?.name;

/** How a command ended, and the steps that the user took on the way. */
export interface Ending {
  readonly result: RunResult;
  readonly steps: readonly string[];
}

/** After this many steps, the user has seen that they work, and need not get to the end. */
const maxSteps = 6;

/**
 * Runs a command, and takes the first step of each stop until it succeeds.
 *
 * @throws {ViolationError} If a stop prints no step, or its first step leads to an earlier stop.
 */
export async function runWithAdvice(
  sim: Simulation,
  command: Command,
  known = advice,
): Promise<Ending> {
  const steps: string[] = [];
  const stops: RunResult[] = [];
  let result = await command();
  while (result.outcome !== "succeeded" && steps.length < maxSteps) {
    const { error } = result;
    // The ending of a run begins with its blocked nodes. A refused run has no ending.
    const output = [...(result.outcome === "refused" ? [] : blockedIn(result)), error].join("\n");
    const step = stepsIn(output, known).find(({ isFor, printed }) => isFor?.(sim, printed) ?? true);
    if (!step) throw sim.violation(`stop: no step: ${error}`);

    sim.cluster.trace(`* the user follows the advice: ${step.name}`);
    await step.follow(
      sim,
      step.printed,
      known.filter(({ name }) => name !== step.name),
    );
    steps.push(step.name);
    stops.push(result);
    const next = await command();
    if (stops.some((stop) => repeats(next, stop)))
      throw sim.violation(`stop: "${step.name}" does not work: ${error}`);
    result = next;
  }
  return { result, steps };
}

const blockedIn = ({ planText }: RunResult) => planText?.match(/^Blocked: .*/gm) ?? [];

/** Why a run stops, without the durations and IDs, which differ from one run to the next. */
const gistOf = (run: RunResult) =>
  [run.error, ...blockedIn(run)].join().replace(/\d+ (s|min)\b|(?<=@)\w+/g, "");

/** Whether a run ends like an earlier one, without a change that the other had not come to. */
const repeats = (next: RunResult, earlier: RunResult) =>
  gistOf(next) === gistOf(earlier) &&
  next.changes.every((change) => earlier.changes.includes(change));
