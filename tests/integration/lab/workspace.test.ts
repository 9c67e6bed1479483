import { once } from "node:events";
import { existsSync } from "node:fs";
import { join } from "node:path";
import { execa } from "execa";
import { expect, onTestFinished, test } from "vitest";
import { packageScript } from "../../../lib/util/paths.ts";
import { git, project } from "../../project.ts";

/** Runs a script in a project, with the exports of the workspace module as `workspace`. */
function runScript(root: string, script: string) {
  const header = `import * as workspace from "${packageScript("lab/rehearsal/workspace.ts")}";`;
  const args = ["--input-type=module", "--eval", header + script];
  return execa(process.execPath, args, { cwd: root, reject: false });
}

/** Starts a rehearsal whose child process keeps running if the rehearsal is killed. */
async function startRehearsal() {
  const root = project();
  git(root, "init");
  const rehearsal = runScript(
    root,
    `import { execSync } from "node:child_process";
    await workspace.withWorkspace(async () => {
      execSync("echo $$; exec sleep 60", { stdio: "inherit" });
    });`,
  );
  const childPid = Number((await once(rehearsal.stdout, "data"))[0]);
  const isChildRunning = () => existsSync(`/proc/${childPid}/cwd`);
  onTestFinished(async () => {
    if (isChildRunning()) process.kill(childPid);
    await rehearsal;
  });
  return {
    isChildRunning,
    hasFiles: () => existsSync(join(root, ".lab/rehearsal")),
    kill: () => rehearsal.kill("SIGKILL"),
  };
}

test("a killed rehearsal's processes and files are removed, and only those", async () => {
  const [running, killed] = await Promise.all([startRehearsal(), startRehearsal()]);
  killed.kill();
  await expect.poll(killed.hasFiles, { timeout: 50_000 }).toBe(false);

  expect(killed.isChildRunning()).toBe(false);
  expect(running.isChildRunning()).toBe(true);
  expect(running.hasFiles()).toBe(true);
});

test("a rehearsal removes the files that a power cut has left", async () => {
  const root = project({ ".lab/rehearsal/snapshot.db": "" });
  git(root, "init");
  const list = 'console.log(fs.readdirSync(".lab/rehearsal"))';
  const { stdout } = await runScript(root, `await workspace.withWorkspace(async () => ${list});`);
  expect(stdout).toBe("[ '.gitignore' ]");
});
