import { expect, test } from "vitest";
import { argv } from "../../../lib/clients/arguments.ts";

const option = "--post-renderer=sh";
const refusal = `"${option}" cannot be passed to a program`;

test("only the template is split, and fragments are inserted", () => {
  const flags = [argv`--wait`, false as const, [argv`--set=${"-a b"}`]];
  expect(argv`install ${"a b"} ${""} ${undefined} ${flags} --timeout=${5}s -`).toEqual([
    "install",
    "a b",
    "",
    "--wait",
    "--set=-a b",
    "--timeout=5s",
    "-",
  ]);
});

test.each([
  ["alone", () => argv`template ${option}`],
  ["after an option", () => argv`--image ${option}`],
  ["at the start of a word", () => argv`pull ${""}${option}`],
  ["in a list that parsed input has in place of a text", () => argv`a ${[option] as never}`],
])("a value cannot be an option %s", (_, build) => {
  expect(build).toThrow(refusal);
});

test("a value cannot name an option", () => {
  expect(() => argv`--${"post-renderer"}=sh`).toThrow("cannot contain a value");
});
