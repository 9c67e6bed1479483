import { execFileSync } from "node:child_process";
import { afterEach, expect, test, vi } from "vitest";
import { assertStopsOnError, parsePulumiOptions } from "../../../lib/clients/pulumi-process.ts";
import { commandLine, recordInvocation } from "../../../lib/util/command-line.ts";
import { projectRoot } from "../../../lib/util/paths.ts";

afterEach(() => {
  vi.unstubAllEnvs();
  delete process.env.PHOEBE_INVOCATION;
});

test("a stack that a variable has selected is repeated too", () => {
  vi.stubEnv("PULUMI_STACK", "staging");
  recordInvocation({ subcommand: "status" });
  expect(commandLine("restore")).toBe("phoebe restore --stack staging");
});

test.each([
  [{}, "up", "pulumi up"],
  [{}, "restore", "phoebe restore"],
  [{ subcommand: "preview" }, "up", "phoebe up"],
  [{ subcommand: "up", stack: "staging" }, "up", "phoebe up --stack staging"],
  [{ subcommand: "up", stack: "staging" }, "cancel", "pulumi cancel --stack staging"],
  [{ stack: "org/home/a b" }, "restore", "phoebe restore --stack 'org/home/a b'"],
] as const)("after %j, the advice for %s is %s", (invocation, subcommand, line) => {
  recordInvocation(invocation);
  expect(commandLine(subcommand)).toBe(line);
});

test.each([
  ["up --yes --stack staging", "staging", false],
  ["up --stack=staging", "staging", false],
  ["-C home up -ys staging", "staging", false],
  ["up -s=staging", "staging", false],
  ["preview --expect-no-changes --diff", undefined, true],
  ["preview --expect-no-changes=false", undefined, false],
])("pulumi %s has the stack %s, and expects no changes: %s", (args, stack, expectsNoChanges) => {
  expect(parsePulumiOptions(args.split(" "))).toMatchObject({ stack, expectsNoChanges });
});

test.each([
  ["up --continue-on-error --yes", undefined, true],
  ["up --continue-on-error=t", undefined, true],
  ["up", "true", true],
  ["up --continue-on-error=false", "true", false],
  ["up", undefined, false],
])("pulumi %s, with PULUMI_CONTINUE_ON_ERROR=%s, is refused: %s", (args, variable, isRefused) => {
  vi.stubEnv("PULUMI_CONTINUE_ON_ERROR", variable);
  const check = () => assertStopsOnError(parsePulumiOptions(args.split(" ")));
  if (isRefused) expect(check).toThrow("Remove the option");
  else expect(check).not.toThrow();
});

test.each([
  ["up --ignore-protect --yes", undefined, true],
  ["up --ignore-protect=T", undefined, true],
  ["up --ignore-protect=false --ignore-protect", undefined, true],
  ["up --ignore-protect", "false", true],
  ["up", "TRUE", true],
  ["up", "1", true],
  ["up --ignore-protect=0", "true", false],
  ["up -m --ignore-protect", undefined, false],
  ["up", "false", false],
  ["up", "t", false],
  ["up", "", false],
])("pulumi %s, with the variable %j, ignores protection: %s", (args, variable, expected) => {
  vi.stubEnv("PULUMI_OPTION_IGNORE_PROTECT", variable);
  expect(parsePulumiOptions(args.split(" ")).ignoresProtect).toBe(expected);
});

test.each([
  ["update", true],
  ["pre", true],
  ["-C down -s destroy up", true],
  ["up --config-file destroy", true],
  ["", true],
  ["destroy --run-program", false],
  ["--color never -C up dn", false],
  ["down -m up", false],
  ["refresh --run-program", false],
])("pulumi %s may be an update: %s", (args, expected) => {
  expect(parsePulumiOptions(args.split(" ")).mayUpdate).toBe(expected);
});

test("no module builds a command while it is loaded, before the stack is known", () => {
  const script = `for (const file of fs.globSync("{cli,components,lib}/**/*.ts"))
    if (!file.endsWith("/main.ts")) await import("./" + file)`;
  // `commandLine` throws on this value, with the name of the module in its stack.
  const env = { ...process.env, PHOEBE_INVOCATION: "not JSON" };
  const load = () =>
    execFileSync(process.execPath, ["--input-type=module", "--eval", script], {
      cwd: projectRoot,
      env,
    });
  expect(load).not.toThrow();
});
