import { existsSync } from "node:fs";
import { join } from "node:path";
import { execa } from "execa";
import { expect, test } from "vitest";
import { packageScript } from "../../../lib/util/paths.ts";
import { project } from "../../support/project.ts";
import { commitLink } from "../../unit/committed-links.fixtures.ts";

test("lab reset refuses a folder outside .lab", async () => {
  const folder = project({ kept: "" });
  const reset = execa("node", [packageScript("lab/main.ts"), "reset", "--dir", folder]);
  await expect(reset).rejects.toThrow("the folder must be inside");
  expect(existsSync(join(folder, "kept"))).toBe(true);
});

test.each([
  ["reset --dir .lab/nested", ".lab/nested"],
  ["reset", ".lab"],
])("%s changes nothing through the committed link %s", async (command, link) => {
  const root = project({
    "Pulumi.yaml": "name: infra\n",
    "Pulumi.home.yaml": "",
    "lib/steps/main.ts": "",
  });
  const { read } = commitLink(root, link, "folder");
  const before = read();
  const args = [packageScript("lab/main.ts"), ...command.split(" ")];
  await expect(execa("node", args, { cwd: root })).rejects.toThrow("symbolic link");
  expect(read()).toEqual(before);
});
