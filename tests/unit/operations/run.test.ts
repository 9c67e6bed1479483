/** What every script does, seen from outside: a small one that waits for a file. */
import { type ChildProcess, spawn } from "node:child_process";
import { once } from "node:events";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { text } from "node:stream/consumers";
import { expect, onTestFinished, test } from "vitest";
import { project } from "../../project.ts";

const operations = join(import.meta.dirname, "../../../operations");

/** A script that waits for a file, its input on standard input. */
function start(folder: string, input: object, parent = false): ChildProcess {
  const file = join(folder, "script.ts");
  writeFileSync(
    file,
    `import { existsSync } from "node:fs";
    import { run } from "${operations}/run.ts";
    import { NotYet, waitFor } from "${operations}/wait.ts";
    await run(async ({ file }) => {
      await waitFor("a file", async () => { if (!existsSync(file)) throw new NotYet("it is not there"); }, { remedy: "Write it." });
      return process.env.TALOS_CREDENTIALS ?? "done";
    });`,
  );
  const command = `echo '${JSON.stringify({ nodeTimeout: 30, ...input })}' | ${process.execPath} ${file}`;
  // With a parent in between, which can be killed alone, as the plugin's engine can.
  const child = spawn(
    "bash",
    ["-c", parent ? `bash -c "${command.replaceAll('"', '\\"')}; true"; true` : command],
    {
      env: { ...process.env, TALOS_CREDENTIALS: '{"ca":"x"}' },
      stdio: ["ignore", "pipe", "pipe"],
      detached: true,
    },
  );
  onTestFinished(() => {
    try {
      process.kill(-(child.pid ?? 0), "SIGKILL");
    } catch {
      // it has ended
    }
  });
  return child;
}

test("it waits, says for what, and ends with one sentence", async () => {
  const folder = project();
  const child = start(folder, { file: join(folder, "there") });
  const [said] = (await once(child.stderr as NodeJS.ReadableStream, "data")) as [Buffer];
  expect(String(said)).toBe("waiting for a file: it is not there\n");
  writeFileSync(join(folder, "there"), "");
  expect(
    await text(child.stdout as NodeJS.ReadableStream),
    "the credentials are not handed on to other programs",
  ).toBe("done\n");
});

test("it fails with what is wrong and what to do", async () => {
  const folder = project();
  const child = start(folder, { file: join(folder, "nowhere"), nodeTimeout: 1 });
  const [printed, [code]] = await Promise.all([
    text(child.stderr as NodeJS.ReadableStream),
    once(child, "exit"),
  ]);
  expect(printed).toMatch(/Waited \d s for a file: it is not there. Write it.\n$/);
  expect(code).toBe(1);
});

test("it ends when what started its parent is gone, so that the next run never meets it", async () => {
  const folder = project();
  const child = start(folder, { file: join(folder, "nowhere") }, true);
  await once(child.stderr as NodeJS.ReadableStream, "data");
  const rest = text(child.stderr as NodeJS.ReadableStream);
  process.kill(child.pid ?? 0, "SIGKILL");
  expect(await rest).toContain("Pulumi, which started this, is gone");
});
