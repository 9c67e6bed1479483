/** Runs the clients in a process that has the traits of macOS: no /proc, and its /dev/fd. */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { execa } from "execa";
import { describe, expect, test } from "vitest";
import { computer, load } from "./macos.fixtures.ts";

describe("credentials", () => {
  test("reach a kubectl that opens them twice", async () => {
    const { run } = computer({
      kubectl: ['cat <&3 | reader "$@" 3<&0'],
      reader: [
        'file=$(echo "$@" | sed "s/.*--kubeconfig=//; s/ .*//")',
        'grep -q a2V5 "$file" && grep -q a2V5 "$file"',
      ],
    });
    const { stderr } = await run(`
      const { Kubernetes } = ${load("lib/clients/kubernetes/client.ts")};
      await new Kubernetes("127.77.0.5", { ca: "", crt: "", key: "a2V5" }).drain("w1", 10);`);
    expect(stderr).toBe("");
  });

  const runReader = (text: string) => `
    const { runProgram } = ${load("lib/clients/process.ts")};
    const options = { inputs: ["", ${text}], reopensInput: true };
    console.log(await runProgram("reader", ["/dev/fd/3"], options));`;

  test("are complete for each reader, even if they exceed a pipe's buffer", async () => {
    const { run } = computer({ reader: ['for _ in 1 2 3; do wc -c < "$1"; done'] });
    const { stdout } = await run(runReader('"x".repeat(200000)'));
    expect(stdout.trim().split(/\s+/)).toEqual(["200000", "200000", "200000"]);
  });

  test("are in no file after a kill", async () => {
    const { run, temporaryFiles } = computer({ reader: ['cat "$1"', "kill -9 $PPID"] });
    expect((await run(runReader('"secret"'))).signal).toBe("SIGKILL");
    const kinds = temporaryFiles().map((file) => [file.isFile(), file.mode & 0o077]);
    expect(kinds).toEqual([
      [false, 0],
      [false, 0],
    ]);
  });
});

describe("processes", () => {
  const system = load("lib/clients/system.ts");
  const bootedAs = (id: string) =>
    computer({ sysctl: [`[ "$*" = "-n kern.bootsessionuuid" ] && echo ${id}`] });

  test.each([
    ["is recognized in the same boot", "A", "true"],
    ["may still run if it has another boot's ID", "B", "false"],
  ])("a run that has ended %s", async (_, boot, expected) => {
    const { stdout: id } = await bootedAs("A").run(`console.log((${system}).currentProcess().id)`);
    const check = `console.log((${system}).currentProcess().hasExited("${id}"))`;
    expect((await bootedAs(boot).run(check)).stdout).toBe(expected);
  });

  test("a step notices that Pulumi has exited, and starts ps only once", async () => {
    const { root, args, options } = computer({
      ps: ["echo ps >> calls", "cat engine.pid"],
      engine: ["echo $$ > engine.pid", 'plugin "$@" &', "wait"],
      plugin: ['"$@"', "true"],
    });
    const step = `
      const signal = (${system}).abortWhenOrphaned();
      const timer = setTimeout(() => {}, 20_000);
      signal.onabort = () => { console.log(signal.reason.message); clearTimeout(timer); };
      process.kill(Number(fs.readFileSync("engine.pid")), "SIGKILL");`;
    const { stdout } = await execa(
      join(root, "engine"),
      [process.execPath, ...args(`import fs from "node:fs"; ${step}`)],
      options,
    );
    expect(stdout).toContain("Pulumi has exited");
    expect(readFileSync(join(root, "calls"), "utf8")).toBe("ps\n");
  });
});

test("the error on native Windows recommends WSL", async () => {
  const { exitCode, stderr } = await computer({}, "win32").run(load("lib/util/check-nodejs.mjs"));
  expect([exitCode, stderr]).toEqual([1, expect.stringContaining("in WSL")]);
});
