/** A simulated user who does what phoebe's errors say. A stop must print a step that works. */

import type { Simulation } from "../simulation.ts";
import type { RunResult } from "../user.ts";

/** A command that the user runs again after each step. */
export type Command = () => Promise<RunResult>;

/** An instruction that a stop may print. When phoebe gets a new one, add it to `advice`. */
interface Advice {
  readonly name: string;
  readonly pattern: RegExp;
  /** @param value - The pattern's first group. */
  readonly follow: (sim: Simulation, value: string, output: string) => unknown;
}

const namedIn = (sim: Simulation, text: string) =>
  sim.stack.nodes.filter(({ hostname }) => text.includes(hostname));

/** In the order in which the user tries them: the safest first. */
const advice: readonly Advice[] = [
  { name: "run again", pattern: /\brun\b[^.]* again/i, follow: (sim) => sim.wait(300) },
  {
    name: "pulumi up",
    pattern: /\brun pulumi up(?! again)/i,
    follow(sim) {
      const others = advice.filter(({ name }) => name !== "pulumi up");
      return runWithAdvice(sim, () => sim.up(), others);
    },
  },
  {
    name: "uncordon",
    pattern: /([^.\n]*uncordon[^.\n]*)/i,
    follow: (sim, text) => namedIn(sim, text).map(({ hostname }) => sim.uncordonByHand(hostname)),
  },
  ...["drift", "downgrade", "(?!skip)\\w+", "skip"].map(
    (kind): Advice => ({
      name: `PHOEBE_ALLOW=${kind}`,
      // The new names come last.
      pattern: new RegExp(`PHOEBE_ALLOW=((?:\\S+,)?${kind}/[^\\s,]*\\w)(?!\\S*,\\w)`),
      follow({ user }, value) {
        user.exported = { ...user.exported, allow: value.split(",") };
      },
    }),
  ),
  {
    name: "phoebe:allow",
    pattern: /phoebe:allow.*((?:\n +- \S+)+)/,
    follow({ stack }, lines) {
      stack.allow = [...stack.allow, ...lines.split(/\s+- /).slice(1)];
    },
  },
  {
    name: "--erase-data",
    pattern: /--erase-data/,
    follow({ user }, _, output) {
      const names = [...output.matchAll(/--erase-data (\S+)/g)].map(([, name]) => name as string);
      user.eraseData = [...user.eraseData, ...names];
    },
  },
  {
    name: "one minor version",
    pattern: /^- (.* one minor version at a time.*)/m,
    follow(sim, text) {
      const version = `${/first (v1\.\d+)/.exec(text)?.[1]}.0`;
      if (text.includes("Kubernetes")) sim.stack.kubernetesVersion = version;
      else for (const node of namedIn(sim, text)) node.talosVersion = version;
    },
  },
  {
    name: "keep the running version",
    pattern: /set phoebe:(\w+Version to v[\d.]+\d)/,
    follow({ stack }, text) {
      const [key, version] = text.split(" to ") as [string, string];
      Object.assign(stack, { [key]: version });
    },
  },
  {
    name: "reset at the console",
    pattern: /^(.*)reset at its console/m,
    follow(sim, text) {
      for (const node of namedIn(sim, text).filter(
        (each) => sim.machine(each.hostname).active?.breaks.access,
      )) {
        sim.wipe(node.hostname);
        Object.assign(node, { paused: false, generation: node.generation + 1 });
      }
      sim.wait(60);
    },
  },
  {
    name: "unpause",
    pattern: /^(.*)Remove paused: true/m,
    follow(sim, text) {
      for (const node of namedIn(sim, text)) node.paused = false;
    },
  },
  {
    name: "pause",
    pattern: /^(.*)(?<!Remove )paused: true/m,
    follow(sim, text) {
      // The node that the run was waiting for is named last.
      for (const node of namedIn(sim, text.split(/waiting for/).at(-1) ?? "")) node.paused = true;
    },
  },
  {
    name: "remove-node --lost",
    pattern: /(\w+) \S+ is unreachable.*remove-node \S+ --lost/,
    follow: (sim, hostname) => sim.removeNode(hostname, "lost"),
  },
  { name: "phoebe restore", pattern: /phoebe restore/, follow: (sim) => sim.restore() },
];

/** How a command ended, and the steps that the user took on the way. */
export interface Ending {
  readonly result: RunResult;
  readonly steps: readonly string[];
}

/** After this many steps, the user has seen that they work, and need not get to the end. */
const maxSteps = 6;

/**
 * Runs a command, and follows the advice of each stop until it succeeds.
 *
 * @throws {ViolationError} If a stop prints no step that changes the outcome.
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
    stops.push(result);
    const { name, next } = await getPast(sim, command, stops, known);
    steps.push(name);
    result = next;
  }
  return { result, steps };
}

async function getPast(
  sim: Simulation,
  command: Command,
  stops: readonly RunResult[],
  known: readonly Advice[],
) {
  const { error, planText } = stops.at(-1) as RunResult;
  // The plan says what to do about a node that it leaves out.
  const output = [error, ...(planText?.match(/^Blocked: .*/gm) ?? [])].join("\n");
  const printed = known.filter(({ pattern }) => pattern.test(output));
  for (const { name, pattern, follow } of printed) {
    sim.cluster.trace(`* the user follows the advice: ${name}`);
    await follow(sim, pattern.exec(output)?.[1] ?? "", output);
    const next = await command();
    if (!stops.some((stop) => repeats(next, stop))) return { name, next };
  }
  throw sim.violation(
    `stop: ${printed.length > 0 ? "no printed step works" : "no step"}: ${error}`,
  );
}

/** An error without its durations and IDs, which differ from one run to the next. */
const gistOf = (error: string) => error.replace(/\d+ (s|min)\b|@\w+/g, "");

/** Whether a run ends like an earlier one, without a change that the other had not come to. */
const repeats = (next: RunResult, earlier: RunResult) =>
  gistOf(next.error) === gistOf(earlier.error) &&
  next.changes.every((change) => earlier.changes.includes(change));
