/** The conventions that every subcommand follows. New subcommands are picked up automatically. */
import { CommanderError } from "commander";
import { execa } from "execa";
import { satisfies } from "semver";
import { describe, expect, test, vi } from "vitest";
import type { PhoebeCommand } from "../../../cli/command.ts";
import { createProgram } from "../../../cli/program.ts";
import manifest from "../../../package.json" with { type: "json" };

const runCommand = vi.hoisted(() => vi.fn());
vi.mock("../../../cli/run-command.ts", () => ({ runCommand }));

function listCommands(command: PhoebeCommand, path = "phoebe"): [string, PhoebeCommand][] {
  const children = command.commands as PhoebeCommand[];
  return [
    [path, command],
    ...children.flatMap((child) => listCommands(child, `${path} ${child.name()}`)),
  ];
}

/** Parses a command line, and reports whether an implementation would have run. */
async function parse(line: string) {
  runCommand.mockClear();
  const result = { stdout: "", stderr: "", exitCode: 0 };
  const program = createProgram();
  for (const [, command] of listCommands(program)) {
    command.exitOverride().configureOutput({
      writeOut: (text) => (result.stdout += text),
      writeErr: (text) => (result.stderr += text),
      getOutHelpWidth: () => 100,
    });
  }
  await program.parseAsync(line.split(" ").slice(1), { from: "user" }).catch((error) => {
    if (!(error instanceof CommanderError)) throw error;
    result.exitCode = error.exitCode;
  });
  return { ...result, ran: runCommand.mock.calls.length > 0 };
}

/** Commands that do not work on one particular stack. */
const stackless = /^phoebe (store-secrets|integrate|ci)\b/;

const subcommands = listCommands(createProgram()).filter(([path]) => path !== "phoebe");

describe.each(subcommands)("%s", (path, command) => {
  const examples = command.examples.map((line) => /\bphoebe [^)|>#]*/.exec(line)?.[0].trim() ?? "");
  const [example] = examples;

  test("has help with an example, within 100 columns", async () => {
    const { stdout, ...result } = await parse(`${path} --help`);
    expect(result).toEqual({ exitCode: 0, stderr: "", ran: false });
    expect(stdout.split("\nExamples:\n")[1]).toContain(path);
    expect(stdout.split("\n").filter((line) => line.length > 100)).toEqual([]);
  });

  test("describes itself, its arguments and its options", () => {
    const parts = [...command.registeredArguments, ...command.options];
    expect([command.description(), ...parts.map((part) => part.description)]).not.toContain("");
  });

  test.each(examples)("accepts its example: %s", async (line) => {
    expect(await parse(line)).toMatchObject({ stderr: "", ran: true });
  });

  test("prints the version", async () => {
    expect(await parse(`${path} --version`)).toMatchObject({
      stdout: `${manifest.version}\n`,
      ran: false,
    });
  });

  test("rejects an unknown option without running", async () => {
    expect(await parse(`${example} --no-such-option`)).toMatchObject({
      stderr: expect.stringContaining("unknown option '--no-such-option'"),
      exitCode: 1,
      ran: false,
    });
  });

  const isListedInHelp = command
    .createHelp()
    .visibleCommands(command.parent ?? command)
    .includes(command);
  if (isListedInHelp) {
    test("is suggested for a typo", async () => {
      const { stderr, exitCode } = await parse(`${path}x`);
      expect(stderr).toMatch(new RegExp(`Did you mean .*${command.name()}`));
      expect(exitCode).toBe(1);
    });
  }

  if (!stackless.test(path)) {
    test("takes --stack, and suggests it for a typo", async () => {
      expect(await parse(`${example} --stack=other`)).toMatchObject({ stderr: "", ran: true });
      expect((await parse(`${example} --stak other`)).stderr).toContain("Did you mean --stack?");
    });

    test("rejects an empty --stack, as from an unset shell variable", async () => {
      expect(await parse(`${example} --stack=`)).toMatchObject({ exitCode: 1, ran: false });
    });
  }
});

test.each(["backup", "status", "validate", "render"])(
  "%s does not ignore a stack that is given without --stack",
  async (name) => {
    expect(await parse(`phoebe ${name} home`)).toMatchObject({ exitCode: 1, ran: false });
  },
);

test("an invalid stack name is answered with the allowed characters", async () => {
  expect((await parse("phoebe status --stack=home!")).stderr).toContain("Use letters, digits");
});

test("only --version is a global option, so no command ignores another's flag", () => {
  expect(createProgram().options.map(({ long }) => long)).toEqual(["--version"]);
});

test("the top-level help lists the exit codes", async () => {
  expect((await parse("phoebe --help")).stdout).toMatch(/Exit codes:\n {2}0 .*\n {2}130 /s);
});

const preload = (code: string) => `--import=data:text/javascript,${encodeURIComponent(code)}`;

test("--help loads no package except commander", async () => {
  const trace = preload(`(await import("node:module")).registerHooks({
    load: (url, context, next) => (console.error(url), next(url, context)),
  });`);
  const { stderr } = await execa("node", [trace, "cli/phoebe.mjs", "--help"]);
  expect(new Set(stderr.match(/(?<=node_modules\/)[^/]+/g))).toEqual(new Set(["commander"]));
});

test.each(["22.18.0", "25.9.0", "26.0.0", "28.1.0"])(
  "the start-up check agrees with package.json's engines on Node.js %s",
  async (version) => {
    const pretend = preload(
      `Object.defineProperty(process.versions, "node", {value: "${version}"})`,
    );
    const { failed } = await execa("node", [pretend, "lib/util/check-nodejs.mjs"], {
      reject: false,
    });
    expect(!failed).toBe(satisfies(version, manifest.engines.node));
  },
);

test("without a terminal, a hangup ends neither a command nor the program that it runs", async () => {
  const script = `import { abortOnSignals } from "./lib/clients/system.ts";
    import { runProgram } from "./lib/clients/process.ts";
    const program = 'console.log("started"); setTimeout(() => {}, 200)';
    const onLine = () => process.kill(-process.pid, "SIGHUP");
    await runProgram(process.execPath, ["--eval", program], { signal: abortOnSignals(), onLine });
    console.log("finished");`;
  const result = await execa("node", ["--eval", script], { reject: false, detached: true });
  expect(result).toMatchObject({ stdout: "finished", exitCode: 0 });
});

test("a Ctrl-C that npx delivers twice still lets a command clean up", async () => {
  const script = `import { abortOnSignals } from "./lib/clients/system.ts";
    const alive = setInterval(() => {}, 1000);
    abortOnSignals().onabort = () => {
      process.kill(process.pid, "SIGINT");
      setImmediate(() => (console.log("cleaned up"), clearInterval(alive)));
    };
    process.kill(process.pid, "SIGINT");`;
  const result = await execa("node", ["--eval", script], { reject: false });
  expect(result).toMatchObject({ stdout: "cleaned up", exitCode: 130 });
});

test.each([
  ["phoebe apply", "run pulumi up"],
  ["phoebe apply --stack home", "run pulumi up"],
  ["phoebe plan", "run pulumi preview"],
  ["phoebe upgrade --to v1.14.8", "in the stack file, then run pulumi up"],
  ["phoebe bakup", "Did you mean backup?"],
])("%s names the right command", async (line, advice) => {
  expect(await parse(line)).toMatchObject({ exitCode: 1, stderr: expect.stringContaining(advice) });
});
