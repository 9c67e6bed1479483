import { mkdirSync, mkdtempSync, rmSync } from "node:fs";
import { join } from "node:path";
import { onTestFinished } from "vitest";
import { stringify } from "yaml";
import { projectRoot } from "../../../config/paths.ts";
import { values } from "../../project.ts";

/** Creates an empty lab folder that is removed when the test ends. */
export function labFolder(prefix = "lab-"): string {
  const parent = join(projectRoot, ".lab/tests");
  mkdirSync(parent, { recursive: true });
  const folder = mkdtempSync(join(parent, prefix));
  onTestFinished(() => rmSync(folder, { recursive: true }));
  return folder;
}

/** Returns the text of a valid stack file with some settings changed. */
export function stackFile(settings: object): string {
  const config = Object.entries({ ...values, ...settings }).map(([key, value]) => [
    `phoebe:${key}`,
    value,
  ]);
  return stringify({ config: Object.fromEntries(config) });
}
