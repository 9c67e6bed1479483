/**
 * Runs a suite's stages in order and prints a summary: `node tests/run.ts <suite> [stage...]`.
 * Each stage gets only the tools that it uses.
 */
import { dirname, join } from "node:path";
import { execa } from "execa";
import { goEnvironment } from "../lab/go.ts";
import { ensureTools } from "../lab/install-tools.ts";
import { programOf, talosctl, toolCache } from "../lab/tools.ts";
import { projectRoot as root } from "../lib/util/paths.ts";

interface Stage {
  readonly command: readonly [program: string, ...args: string[]];
  readonly tools?: keyof typeof toolFolders;
  /** The stage is skipped unless this environment variable is set. */
  readonly requires?: string;
}

const toolFolders = {
  talosctl: dirname(programOf(talosctl())),
  lab: join(root, ".lab/commands"),
};

const vitest = (...args: string[]) => ["vitest", "run", "--project", ...args] as const;
const go = (...args: string[]) => ["go", "-C", "lab/machines", ...args, "./..."] as const;

const suites: Record<string, Record<string, Stage>> = {
  fast: {
    types: { command: ["tsc", "-p", "."] },
    lint: { command: ["biome", "check"] },
    unused: { command: ["knip"] },
    schema: { command: ["node", "scripts/compare-schemas.ts"], requires: "TALOS_SCHEMA" },
    unit: { command: vitest("unit*"), tools: "talosctl" },
  },
  // The Go and SDK checks are here because they compile Talos, Kubernetes and Pulumi.
  e2e: {
    vet: { command: go("vet") },
    staticcheck: { command: go("tool", "staticcheck") },
    sdk: { command: ["node", "scripts/generate-sdk.ts", "--check"] },
    go: { command: go("test"), tools: "lab" },
    e2e: { command: vitest("e2e"), tools: "lab" },
  },
  coverage: { coverage: { command: vitest("unit*", "--coverage"), tools: "talosctl" } },
  bench: { bench: { command: vitest("bench"), tools: "lab" } },
};

/** Returns whether a command succeeded. A signal ends this process once the command has exited. */
async function execute({ command: [program, ...args], tools }: Stage): Promise<boolean> {
  const env = {
    ...(program === "go" ? goEnvironment : {}),
    ...(tools ? { PATH: `${toolFolders[tools]}:${process.env.PATH}`, LAB_TOOLS: toolCache } : {}),
  };
  const stdio = ["ignore", "inherit", "inherit"] as const;
  const child = execa(program, args, {
    cwd: root,
    env,
    stdio,
    reject: false,
    forceKillAfterDelay: false,
  });

  let received: NodeJS.Signals | undefined;
  const forward = (signal: NodeJS.Signals) => {
    received = signal;
    child.kill(signal);
  };
  const signals = ["SIGINT", "SIGTERM", "SIGHUP"] as const;
  for (const signal of signals) process.on(signal, forward);
  const { failed, shortMessage } = await child;
  for (const signal of signals) process.off(signal, forward);

  if (received) process.kill(process.pid, received);
  if (failed) console.error(shortMessage);
  return !failed;
}

async function prepareTools(stages: readonly Stage[]): Promise<void> {
  if (stages.some(({ tools }) => tools === "talosctl")) await ensureTools([talosctl()]);
  if (!stages.some(({ tools }) => tools === "lab")) return;
  if (!(await execute({ command: ["node", "cli/main.ts", "lab", "build", "--all"] })))
    process.exit(1);
}

/** Runs a stage and returns its line of the summary. */
async function runStage(name: string, stage: Stage): Promise<string> {
  const label = name.padEnd(13);
  if (stage.requires && !process.env[stage.requires])
    return `${label}skipped  ${stage.requires} is not set`;

  console.log(`\n── ${name}: ${stage.command.join(" ")}`);
  const start = Date.now();
  const passed = await execute(stage);
  if (!passed) process.exitCode = 1;
  return `${label}${passed ? "passed" : "FAILED"}   ${Math.round((Date.now() - start) / 1000)} s`;
}

function lookUp<T>(table: Record<string, T>, name: string): T {
  const found = table[name];
  if (found) return found;
  console.error(`Unknown name "${name}". Choose from: ${Object.keys(table).join(", ")}.`);
  process.exit(1);
}

const [suiteName = "fast", ...requested] = process.argv.slice(2);
const suite = lookUp(suites, suiteName);
const names = requested.length > 0 ? requested : Object.keys(suite);
await prepareTools(names.map((name) => lookUp(suite, name)));

const summary: string[] = [];
for (const name of names) summary.push(await runStage(name, lookUp(suite, name)));
console.log(`\n${summary.join("\n")}`);
