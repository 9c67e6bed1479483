/**
 * Runs a suite's stages and prints a summary: `node tests/run.ts <suite> [stage...]`.
 * Each stage gets only the tools that it uses. The stage `tools` installs them, and runs nothing.
 */
import { availableParallelism } from "node:os";
import { join } from "node:path";
import { execa } from "execa";
import { goEnvironment } from "../lab/go.ts";
import { ensureGo, ensureTools } from "../lab/install-tools.ts";
import {
  folderOf,
  helmCli,
  kubectl,
  kubernetesVersions,
  talosctlStandIn,
  toolCache,
} from "../lab/tools.ts";
import { projectRoot as root } from "../lib/util/paths.ts";
import { isFullRun } from "./simulation/support/sample.ts";
import { useTestEnvironment } from "./support/environment.ts";

interface Stage {
  readonly command: readonly [program: string, ...args: string[]];
  readonly tools?: keyof typeof toolFolders;
  /** The stage is skipped unless this environment variable is set. */
  readonly requires?: string;
  /**
   * Background stages run beside the others, on the CPU time that those leave while they wait.
   * Their output is printed when they end.
   */
  readonly background?: boolean;
  /** Milliseconds after which the stage is killed, and fails. Vitest has its own limits. */
  readonly timeout?: number;
}

/** For tools that take seconds and print nothing meanwhile, so that a hang would go unnoticed. */
const timeout = 600_000;

// The stand-in serves with internet access too, so that the tests render the same configs everywhere.
const clientTools = [talosctlStandIn(), helmCli(), kubectl(kubernetesVersions().at(-1) as string)];
const toolFolders = {
  clients: clientTools.map(folderOf).join(":"),
  lab: join(root, ".lab/commands"),
};

const vitest = (...args: string[]) => ["vitest", "run", "--project", ...args] as const;
const go = (...args: string[]) => ["go", "-C", "lab/machines", ...args, "./..."] as const;

const suites: Record<string, Record<string, Stage>> = {
  fast: {
    // Each further checker would work out the shared types again.
    types: { command: ["tsc", "-p", ".", "--checkers", "1"], timeout },
    lint: { command: ["biome", "check"], timeout },
    unused: { command: ["knip"], timeout },
    schema: { command: ["node", "scripts/compare-schemas.ts"], requires: "TALOS_SCHEMA" },
    unit: { command: vitest("unit*", `--maxWorkers=${Math.min(availableParallelism(), 8)}`) },
  },
  integration: { integration: { command: vitest("integration*"), tools: "clients" } },
  e2e: {
    versions: { command: ["node", "tests/e2e/install-versions.ts"], background: true },
    // This check is here because it compiles a part of Pulumi.
    sdk: { command: ["node", "scripts/generate-sdk.ts", "--check"], background: true },
    upstream: { command: vitest("upstream", "--maxWorkers=1"), tools: "lab", background: true },
    e2e: { command: vitest("e2e"), tools: "lab" },
  },
  extended: {
    vet: { command: go("vet"), background: true },
    staticcheck: { command: go("tool", "staticcheck"), background: true },
    // The vet that `go test` includes would analyze every dependency a second time.
    go: { command: go("test", "-vet=off"), tools: "lab" },
    edits: { command: vitest("integration", "config/mutation"), tools: "clients" },
    labs: { command: vitest("extended"), tools: "lab" },
  },
  plugins: { plugins: { command: vitest("plugins"), tools: "lab" } },
  coverage: {
    coverage: {
      command: vitest("unit*", "--project", "integration*", "--coverage"),
      tools: "clients",
    },
  },
  bench: {
    parts: { command: vitest("bench", "--exclude=**/jobs.test.ts"), tools: "lab" },
    jobs: { command: vitest("bench", "jobs.test.ts"), tools: "lab" },
  },
  quotes: {
    quotes: { command: vitest("integration", "docs/quotes", "--update"), tools: "clients" },
  },
};

const notRunByFastSuite = `
Not run:${isFullRun ? "" : "\n  CI=true npm test           all generated scenarios, kill points and gates, instead of a sample"}
  npm run test:integration   tests that run talosctl, Helm or kubectl, or need Linux
  npm run test:e2e           end-to-end tests in labs
  npm run test:extended      further end-to-end tests, and the checks of the lab's Go code
  npm run test:plugins       end-to-end tests with Pulumi's official Kubernetes plugin`;

const signals = ["SIGINT", "SIGTERM", "SIGHUP"] as const;
/** The signal that this process has received. No command starts after it. */
let received: NodeJS.Signals | undefined;

/** Returns whether a command succeeded. Signals are forwarded to it. */
async function execute({ command, tools, background, timeout }: Stage): Promise<boolean> {
  const env = {
    ...(command[0] === "go" ? goEnvironment : {}),
    ...(tools ? { PATH: `${toolFolders[tools]}:${process.env.PATH}`, LAB_TOOLS: toolCache } : {}),
  };
  const [program, ...args] = background ? (["nice", "-n19", ...command] as const) : command;
  const output = background ? "pipe" : "inherit";
  const child = execa(program, args, {
    cwd: root,
    env,
    stdio: ["ignore", output, output],
    all: true,
    reject: false,
    forceKillAfterDelay: false,
    timeout,
    // Biome's launcher does not pass on a signal to Biome.
    killDescendants: timeout !== undefined,
  });

  const forward = (signal: NodeJS.Signals) => {
    received = signal;
    child.kill(signal);
  };
  for (const signal of signals) process.on(signal, forward);
  const { failed, shortMessage, all } = await child;
  for (const signal of signals) process.off(signal, forward);

  if (all) console.log(all);
  if (failed) console.error(shortMessage);
  return !failed;
}

/** Ends this process in the way that a forwarded signal would have. */
function exitIfSignaled(): void {
  if (received) process.kill(process.pid, received);
}

/** @param allVersions - Whether labs need every version of Kubernetes and Helm from the start. */
async function prepareTools(stages: readonly Stage[], allVersions: boolean): Promise<void> {
  if (stages.some(({ command }) => command[0] === "go")) await ensureGo();
  if (stages.some(({ tools }) => tools === "clients")) await ensureTools(clientTools);
  if (!stages.some(({ tools }) => tools === "lab")) return;
  const options = allVersions ? ["--all"] : [];
  const isBuilt = await execute({ command: ["node", "lab/main.ts", "build", ...options] });
  exitIfSignaled();
  if (!isBuilt) process.exit(1);
}

const summaryLine = (name: string, outcome: string, start: number) =>
  `${name.padEnd(13)}${outcome.padEnd(9)}${Math.round((Date.now() - start) / 1000)} s`;

/** Runs a stage and returns its line of the summary. */
async function runStage(name: string, stage: Stage): Promise<string> {
  if (stage.requires && !process.env[stage.requires])
    return `${name.padEnd(13)}skipped  ${stage.requires} is not set`;

  console.log(`\n── ${name}: ${stage.command.join(" ")}`);
  const start = Date.now();
  const passed = await execute(stage);
  if (!passed) process.exitCode = 1;
  return summaryLine(name, passed ? "passed" : "FAILED", start);
}

function lookUp<T>(table: Record<string, T>, name: string): T {
  const found = table[name];
  if (found) return found;
  console.error(`Unknown name "${name}". Choose from: ${Object.keys(table).join(", ")}.`);
  process.exit(1);
}

const [suiteName = "fast", ...requested] = process.argv.slice(2);
const suite = lookUp(suites, suiteName);
const onlyTools = requested.join() === "tools";
const names = requested.length > 0 && !onlyTools ? requested : Object.keys(suite);
// Build the plugin now, rather than within a test's timeout.
if (suiteName === "plugins") process.env.LAB_KUBERNETES_PLUGIN = "official";
const stages = names.map((name) => lookUp(suite, name));
const startedAt = Date.now();
// Downloads and builds still get the user's variables, such as a token for GitHub's API.
await prepareTools(stages, suiteName !== "e2e");
if (onlyTools) process.exit();
useTestEnvironment();
const setup = stages.some(({ tools }) => tools) ? [summaryLine("tools", "ready", startedAt)] : [];

const summary = new Map<string, string>();
async function runInOrder(lane: readonly string[]): Promise<void> {
  for (const name of lane)
    if (!received) summary.set(name, await runStage(name, lookUp(suite, name)));
}
const lanes = Map.groupBy(names, (name) => lookUp(suite, name).background);
await Promise.all([...lanes.values()].map(runInOrder));
exitIfSignaled();
console.log(`\n${[...setup, ...names.map((name) => summary.get(name))].join("\n")}`);
if (suiteName === "fast") console.log(notRunByFastSuite);
