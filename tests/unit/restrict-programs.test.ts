import { spawnSync } from "node:child_process";
import { expect, test } from "vitest";
import { assertNoToolRan } from "../support/restrict-programs.ts";

test("the check after each unit test fails if talosctl ran, although the result was ignored", () => {
  spawnSync("talosctl", ["version", "--client"]);
  expect(assertNoToolRan).toThrow("because it runs:\ntalosctl version");
});

test("a unit test does not find the computer's other programs", () => {
  expect(spawnSync("tar", ["--version"]).error).toMatchObject({ code: "ENOENT" });
});
