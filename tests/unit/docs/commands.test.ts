/** Parses the command lines in the documentation, without running them. */
import type { Command, CommanderError } from "commander";
import { expect, test } from "vitest";
import { createProgram } from "../../../cli/program.ts";
import { createLabProgram } from "../../../lab/cli.ts";
import manifest from "../../../package.json" with { type: "json" };
import { captures, codeBlocks, pages, proseOf } from "./pages.ts";

const blockLines = codeBlocks
  .filter(({ language }) => language === "sh")
  .flatMap(({ text }) => text.replaceAll("\\\n", "").split("\n"));
const inlineCode = pages
  .flatMap((page) => captures(proseOf(page), /`([^`]+)`/g))
  .map((text) => text.replace(/\s+/g, " "));
const allLines = [...blockLines, ...inlineCode];

/** Returns the arguments of each call of phoebe in a shell line, or `{lab} …` for the lab. */
function phoebeCallsIn(line: string): string[] {
  const normalized = line
    .replace(/(^|\s)#.*/, "")
    .replace(/<[^<>]+>/g, "placeholder")
    .replace(/npm run (--silent )?lab( --(?= ))?/g, "phoebe {lab}")
    .replace(/npx (--offline )?/g, "");
  return captures(normalized, /(?:^|[(;&|])\s*(?:\w+=\S+ )*phoebe ([^);&|>]+)/g);
}

function disableActions(command: Command): void {
  command.exitOverride().configureOutput({ writeOut() {}, writeErr() {} });
  if (command.commands.length === 0) command.action(() => {});
  command.commands.forEach(disableActions);
}

/** @param tolerated - Commander's codes of the errors to ignore. */
function usageErrors(lines: readonly string[], tolerated: readonly string[] = []): string[] {
  const calls = [...new Set(lines.flatMap(phoebeCallsIn))];
  expect(calls).not.toEqual([]);

  return calls.flatMap((call) => {
    const words = call.trim().split(/\s+/);
    const isLab = words[0] === "{lab}";
    const program = isLab ? createLabProgram() : createProgram();
    disableActions(program);
    try {
      program.parse(words.slice(isLab ? 1 : 0), { from: "user" });
      return [];
    } catch (error) {
      const { code, exitCode, message } = error as CommanderError;
      return exitCode === 0 || tolerated.includes(code) ? [] : [`phoebe ${call}: ${message}`];
    }
  });
}

test("every phoebe command in a code block parses", () => {
  expect(usageErrors(blockLines)).toEqual([]);
});

test("every phoebe command in the text parses, although it may be incomplete", () => {
  const incomplete = [
    "commander.help",
    "commander.missingArgument",
    "commander.missingMandatoryOptionValue",
    "commander.optionMissingArgument",
  ];
  expect(usageErrors(inlineCode, incomplete)).toEqual([]);
});

test.each([
  "npx --offline phoebe bakup",
  "A=b phoebe status --yaml",
  "phoebe restore",
  "phoebe lab",
  "npm run lab -- shel",
])("the check rejects %s", (line) => {
  expect(usageErrors([line])).toHaveLength(1);
});

test("no command follows the lab's shell in a block, because it would run outside that shell", () => {
  const followed = codeBlocks.filter(({ text }) => /^npm run lab -- shell.*\n./m.test(text));
  expect(followed).toEqual([]);
});

test("every npm script exists", () => {
  const names = captures(allLines.join("\n"), /npm run (?:--silent )?([\w:-]+)/g);
  expect(names).toContain("test:e2e");
  expect(names.filter((name) => !(name in manifest.scripts))).toEqual([]);
});

test.each([
  [/pulumi stack rm\b/, "--preserve-config"],
  [/talosctl -n \S+ reset\b/, "--system-labels-to-wipe"],
])("%s is recommended only with %s, because its default deletes more", (command, flag) => {
  expect(allLines.filter((line) => command.test(line) && !line.includes(flag))).toEqual([]);
});
