/** Runs the clients in a process that has the traits of macOS: no /proc, and its /dev/fd. */
import { once } from "node:events";
import { readdirSync, readFileSync, statSync, symlinkSync } from "node:fs";
import { createSecureServer } from "node:http2";
import { join } from "node:path";
import { execa } from "execa";
import { describe, expect, onTestFinished, test } from "vitest";
import { parse } from "yaml";
import { writeScript } from "../../../lab/shell.ts";
import { findTool } from "../../../lib/clients/tools.ts";
import { packageScript } from "../../../lib/util/paths.ts";
import { project } from "../../project.ts";

const realTalosctl = findTool("talosctl") ?? "talosctl";

const pretend = (platform: string) => `
  import fs from "node:fs";
  import { syncBuiltinESMExports } from "node:module";
  Object.defineProperty(process, "platform", { value: "${platform}" });
  for (const name of ["readFileSync", "readlinkSync"]) {
    const read = fs[name];
    fs[name] = (path, ...rest) => read(String(path).startsWith("/proc/") ? "/missing" : path, ...rest);
  }
  syncBuiltinESMExports();`;

const load = (path: string) => `await import(${JSON.stringify(packageScript(path))})`;

/** Creates a computer whose PATH begins with these shell scripts. */
function computer(programs: Record<string, string[]> = {}, platform = "darwin") {
  const root = project({ "system.mjs": pretend(platform), "tmp/.keep": "" });
  for (const [name, lines] of Object.entries(programs)) writeScript(join(root, name), lines);
  const args = (script: string) => ["--import=./system.mjs", "--input-type=module", "-e", script];
  const env = { PATH: `${root}:${process.env.PATH}`, TMPDIR: join(root, "tmp") };
  const options = { cwd: root, env, reject: false };
  return {
    root,
    args,
    options,
    run: (script: string) => execa(process.execPath, args(script), options),
    temporaryFiles: () =>
      readdirSync(env.TMPDIR, { recursive: true, encoding: "utf8" })
        .filter((name) => name !== ".keep")
        .map((name) => statSync(join(env.TMPDIR, name))),
  };
}

/** Starts a Talos API that reports a version, and accepts any other request. */
async function startTalos(address: string, version: string) {
  const cwd = project();
  const generate = (command: string) =>
    execa(realTalosctl, ["gen", ...command.split(" ")], { cwd });
  await generate(`keypair --organization node --ip ${address}`);
  await generate("secrets --talos-version v1.6");
  await generate("config home https://home:6443 --with-secrets secrets.yaml -t talosconfig");
  const read = (file: string) => readFileSync(join(cwd, file));

  const field = (content: Buffer, number = 1) =>
    Buffer.concat([Buffer.from([(number << 3) | 2, content.length]), content]);
  const methods: string[] = [];
  const tls = {
    cert: read("node.crt"),
    key: String(read("node.key")).replaceAll("ED25519 ", ""),
  };
  const server = createSecureServer(tls).on("stream", (stream, headers) => {
    const method = String(headers[":path"]).replace(/.*\//, "");
    methods.push(method);
    const message = field(
      method === "Version" ? field(field(Buffer.from(version)), 2) : Buffer.alloc(0),
    );
    stream.resume();
    stream.respond({ "content-type": "application/grpc" }, { waitForTrailers: true });
    stream.on("wantTrailers", () => stream.sendTrailers({ "grpc-status": "0" }));
    stream.end(Buffer.concat([Buffer.from([0, 0, 0, 0, message.length]), message]));
  });
  onTestFinished(() => void server.close());
  await once(server.listen(50000, address), "listening");
  const { crt, key } = parse(String(read("talosconfig"))).contexts.home;
  return { methods, credentials: { ca: read("node.crt").toString("base64"), crt, key } };
}

describe("credentials", () => {
  // For Talos 1.12, every talosctl opens its talosconfig twice. talosctl 1.13 always does.
  test("reach a talosctl that opens them twice, and leave no file", async () => {
    const address = "127.77.0.5";
    const { methods, credentials } = await startTalos(address, "v1.12.6");
    // Like a file on macOS, a pipe is empty when it is opened again.
    const talosctl = [`cat <&3 | exec "${realTalosctl}" "$@" 3<&0 </dev/null`];
    const { run, temporaryFiles } = computer({ talosctl });
    const { stderr } = await run(`
      const { Talosctl } = ${load("lib/clients/talos/talosctl.ts")};
      await new Talosctl(${JSON.stringify(credentials)})
        .upgrade("${address}", "registry.example/installer:v1.13.9", { kexec: true });`);
    expect(stderr).toBe("");
    expect(methods).toContain("Upgrade");
    expect(temporaryFiles()).toEqual([]);
  });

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

  test("the program finds the same Pulumi process in a preview and in its update", async () => {
    const { root, args, options } = computer({ up: ["echo $$", '"$@"', '"$@"', "true"] });
    const pulumi = join(root, "pulumi");
    symlinkSync("/bin/bash", pulumi);
    const program = `
      const { findPulumiProcess } = ${load("lib/clients/pulumi-process.ts")};
      console.log(JSON.stringify(findPulumiProcess()));`;
    const { stdout } = await execa(pulumi, ["up", process.execPath, ...args(program)], options);
    const [pid, preview, update] = stdout.split("\n").map((line) => JSON.parse(line));
    const startTime = expect.stringMatching(/^\w+$/);
    expect(preview).toMatchObject({ pid, subcommand: "up", startTime });
    expect(update).toEqual(preview);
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
