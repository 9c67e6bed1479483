/**
 * Runs before each file of `npm test`, and makes every computer look like one without phoebe's tools.
 * A test that starts such a tool fails, even if the test expects an error or the code hides one.
 */
import { existsSync, mkdtempSync, readFileSync, rmSync, symlinkSync } from "node:fs";
import { tmpdir } from "node:os";
import { delimiter, join } from "node:path";
import { afterAll, afterEach } from "vitest";
import { quote, writeScript } from "../../lab/shell.ts";

/** Besides git, these are what the tests' shell scripts use. Every Linux and macOS has them. */
const allowed = ["git", "sh", "base64", "cat", "env", "grep", "ls", "sed", "tr", "true", "wc"];
const forbidden = ["talosctl", "helm", "kubectl", "go"];

const folder = mkdtempSync(join(tmpdir(), "programs-"));
const callLog = join(folder, "calls.log");

// Test files share a process, so PATH may already be restricted.
process.env.UNRESTRICTED_PATH ??= process.env.PATH ?? "";
const searched = process.env.UNRESTRICTED_PATH.split(delimiter);

symlinkSync(process.execPath, join(folder, "node"));
for (const name of allowed) {
  const program = searched.map((each) => join(each, name)).find(existsSync);
  if (!program) throw new Error(`The tests need ${name}, which is not on the PATH.`);
  symlinkSync(program, join(folder, name));
}
for (const name of forbidden)
  writeScript(join(folder, name), [`echo ${name} "$1" >> ${quote(callLog)}`, "exit 1"]);

process.env.PATH = folder;
// These caches hold the lab's tools and the results of kubectl kustomize.
process.env.LAB_TOOLS = join(folder, "tools");
process.env.XDG_CACHE_HOME = join(folder, "cache");

export function assertNoToolRan(): void {
  if (!existsSync(callLog)) return;
  const calls = readFileSync(callLog, "utf8");
  rmSync(callLog);
  throw new Error(`Move this test to tests/integration/, because it runs:\n${calls}`);
}

afterEach(assertNoToolRan);
afterAll(() => {
  try {
    assertNoToolRan();
  } finally {
    rmSync(folder, { recursive: true });
  }
});
