import { spawnSync } from "node:child_process";
import { expect, test } from "vitest";

test.fails("a unit test fails if it runs talosctl, although it ignores the result", () => {
  spawnSync("talosctl", ["version", "--client"]);
});

test("a unit test does not find the computer's other programs", () => {
  expect(spawnSync("tar", ["--version"]).error).toMatchObject({ code: "ENOENT" });
});
