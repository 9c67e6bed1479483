/**
 * `npm test`: every check of the project, one after the other, with what each of them took. Names of stages as arguments run these alone:
 * `npm test -- unit lab`.
 */
import { spawn } from "node:child_process";
import { join } from "node:path";
import { cache, goEnvironment, root } from "../lab/tools.ts";

interface Stage {
  readonly what: string;
  readonly run: readonly string[];
  readonly cwd?: string;
}

const machines = join(root, "lab/machines");
const stages: Record<string, Stage> = {
  tools: {
    what: "the real programs are there",
    run: ["node", "lab/commands.ts", "build", "--all"],
  },
  types: { what: "types", run: ["tsc", "-p", "."] },
  style: { what: "style of TypeScript", run: ["biome", "check"] },
  vet: { what: "Go's own checks", run: ["go", "vet", "./..."], cwd: machines },
  static: { what: "staticcheck", run: ["go", "tool", "staticcheck", "./..."], cwd: machines },
  spacing: {
    what: "blank lines in Go",
    run: ["go", "tool", "wsl", "-branch-max-lines", "1", "-disable", "append", "./..."],
    cwd: machines,
  },
  sdk: { what: "the generated SDK is up to date", run: ["node", "sdks/generate.ts", "--check"] },
  schema: {
    what: "the SDK's schema is a part of the official one",
    run: ["node", "sdks/compare-schemas.ts"],
  },
  unit: { what: "the unit tests", run: ["vitest", "run", "--project", "unit"] },
  go: { what: "the simulated machines", run: ["go", "test", "./..."], cwd: machines },
  lab: { what: "the whole, in labs", run: ["vitest", "run", "--project", "lab"] },
  bench: { what: "what a run spends its time on", run: ["vitest", "run", "--project", "bench"] },
};

const asked = process.argv.slice(2);
const unknown = asked.filter((name) => !(name in stages));
if (unknown.length > 0) {
  console.error(`No stage is called ${unknown.join(", ")}: ${Object.keys(stages).join(", ")}.`);
  process.exit(1);
}

let ending: NodeJS.Signals | undefined;
function run({ run: [program = "", ...args], cwd = root }: Stage): Promise<boolean> {
  const path = `${join(root, ".lab/commands")}:${process.env.PATH}`;
  const child = spawn(program, args, {
    cwd,
    // What the labs run collects garbage as always.
    env: {
      ...process.env,
      ...(program === "go" ? goEnvironment : {}),
      PATH: path,
      LAB_TOOLS: cache,
    },
    stdio: ["ignore", "inherit", "inherit"],
  });
  const told = (["SIGINT", "SIGTERM", "SIGHUP"] as const).map((signal) => {
    const listener = () => {
      ending = signal;
      child.kill(signal);
    };
    process.on(signal, listener);
    return () => process.off(signal, listener);
  });
  return new Promise((done, fail) => {
    child.once("error", fail);
    child.once("close", (code) => {
      for (const forget of told) forget();
      done(code === 0);
    });
  });
}

const results: [name: string, result: "passed" | "FAILED" | "NOT RUN", what: string][] = [];
const needTools = ["tools", "unit", "go", "lab", "bench"];
const chosen = asked.length > 0 ? asked : Object.keys(stages).filter((one) => one !== "bench");
for (const name of new Set([
  ...(chosen.some((one) => needTools.includes(one)) ? ["tools"] : []),
  ...chosen,
])) {
  const stage = stages[name] as Stage;
  if (name === "schema" && !process.env.TALOS_SCHEMA) {
    results.push([
      name,
      "NOT RUN",
      `${stage.what}: set TALOS_SCHEMA to the official schema's file`,
    ]);
    continue;
  }
  console.log(`\n── ${name}: ${stage.what}`);
  const start = Date.now();
  const passed = await run(stage);
  if (ending) process.kill(process.pid, ending); // and no further stage begins
  const seconds = Math.round((Date.now() - start) / 1000);
  results.push([
    name,
    passed ? "passed" : "FAILED",
    `${stage.what}, ${Math.floor(seconds / 60)}m${seconds % 60}s`,
  ]);
  if (name === "tools" && !passed) break; // nothing that follows could say anything
}

const count = (result: string) => results.filter(([, found]) => found === result).length;
console.log(
  `\n${results.map(([name, result, what]) => `${name.padEnd(8)}${result.padEnd(9)}${what}`).join("\n")}`,
);
console.log(
  `\nstages: ${count("passed")} passed, ${count("FAILED")} failed, ${count("NOT RUN")} skipped`,
);
process.exitCode = count("FAILED") === 0 ? 0 : 1;
