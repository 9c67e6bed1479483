/**
 * Plants small mistakes in source files with Stryker, and lists those that no test notices:
 * `npm run test:mutation -- <source file>... [test file...]`. CONTRIBUTING.md explains its use.
 */
import { existsSync, globSync } from "node:fs";
import { basename, dirname, join } from "node:path";
import { execa } from "execa";
import { projectRoot as root } from "../../lib/util/paths.ts";
import { useTestEnvironment } from "../support/environment.ts";

const usage = "Usage: npm run test:mutation -- <source file>[:<line>-<line>]... [test file...]";

function fail(message: string): never {
  console.error(`${message}\n${usage}`);
  process.exit(1);
}

const withoutLines = (source: string) => source.replace(/:\d+-\d+$/, "");

/** Finds the fast tests that are named after a source file or, if there are none, after its folder. */
function testsNamedAfter(source: string): string[] {
  const file = withoutLines(source);
  for (const name of [basename(file, ".ts"), basename(dirname(file))]) {
    const tests = globSync(`tests/{unit,simulation}/**/${name}.test.ts`, { cwd: root });
    if (tests.length > 0) return tests;
  }
  return fail(`No test file is named after ${file} or its folder. Name the tests to run.`);
}

const args = process.argv.slice(2);
const sources = args.filter((arg) => !arg.endsWith(".test.ts"));
const namedTests = args.filter((arg) => arg.endsWith(".test.ts"));
const missing = args.map(withoutLines).filter((file) => !existsSync(join(root, file)));
if (missing.length > 0) fail(`Not in the repository: ${missing.join(", ")}`);
if (sources.length === 0) fail("Name a source file, such as lib/rollout/health/rollback.ts.");
const tests = namedTests.length > 0 ? namedTests : [...new Set(sources.flatMap(testsNamedAfter))];

const stryker = join(import.meta.dirname, "node_modules/.bin/stryker");
if (!existsSync(stryker)) {
  console.error("Installing Stryker, which takes about half a minute");
  await execa("npm", ["ci", "--no-audit", "--no-fund", "--loglevel=error"], {
    cwd: import.meta.dirname,
    stdio: "inherit",
  });
}

console.error(`Running ${tests.join(", ")} against each mistake`);
useTestEnvironment();
const config = "tests/mutation/stryker.config.json";
const { exitCode = 1 } = await execa(
  stryker,
  ["run", config, "--mutate", sources.join(), "--testFiles", tests.join()],
  { cwd: root, stdio: "inherit", reject: false },
);
process.exitCode = exitCode;
