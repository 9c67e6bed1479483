import { existsSync } from "node:fs";
import { join } from "node:path";
import { execa } from "execa";
import { expect, test } from "vitest";
import { packageScript } from "../../../lib/util/paths.ts";
import { project } from "../../project.ts";

test("lab reset refuses a folder outside .lab", async () => {
  const folder = project({ kept: "" });
  const reset = execa("node", [packageScript("cli/main.ts"), "lab", "reset", "--dir", folder]);
  await expect(reset).rejects.toThrow("the folder must be inside");
  expect(existsSync(join(folder, "kept"))).toBe(true);
});
