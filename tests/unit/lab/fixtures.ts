import { mkdirSync, mkdtempSync, rmSync } from "node:fs";
import { join } from "node:path";
import { onTestFinished } from "vitest";
import { projectRoot } from "../../../lib/util/paths.ts";

/** Creates an empty lab folder that is removed when the test ends. */
export function labFolder(prefix = "lab-"): string {
  const parent = join(projectRoot, ".lab/tests");
  mkdirSync(parent, { recursive: true });
  const folder = mkdtempSync(join(parent, prefix));
  onTestFinished(() => rmSync(folder, { recursive: true }));
  return folder;
}
