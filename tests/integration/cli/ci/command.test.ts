import { existsSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { execa } from "execa";
import { expect, test } from "vitest";
import { packageScript } from "../../../../lib/util/paths.ts";
import { project } from "../../../support/project.ts";

const phoebe = (cwd: string, args: string[], env: Record<string, string> = {}) =>
  execa(process.execPath, [packageScript("cli/main.ts"), ...args], { cwd, env, reject: false });
const stackWith = (version: string) => `config:\n  phoebe:talosVersion: ${version}\n`;

test("ci check saves an invalid stack's errors, and fails", async () => {
  const root = project({ "Pulumi.a.yaml": stackWith("v1.14.1") });
  expect((await phoebe(root, ["ci", "check", "out", "--base", "HEAD"])).exitCode).toBe(1);
  expect(readFileSync(join(root, "out/validation.txt"), "utf8")).toContain("endpoint");
  expect(existsSync(join(root, "out/render.txt"))).toBe(false);
  expect((await phoebe(root, ["ci", "comment", "out"])).stdout).toMatch(
    /^### ❌ Validation failed\n\n<details open>.*endpoint/s,
  );
});
