/** Runs the clients in a process that has the traits of macOS: no /proc, and its /dev/fd. */

import { once } from "node:events";
import { readFileSync, symlinkSync } from "node:fs";
import { createSecureServer, type ServerHttp2Stream } from "node:http2";
import { join } from "node:path";
import { execa } from "execa";
import { describe, expect, onTestFinished, test } from "vitest";
import { parse } from "yaml";
import { findTool } from "../../../lib/clients/tools.ts";
import { loopbackAddresses } from "../../support/loopback.ts";
import { project } from "../../support/project.ts";
import { computer, load } from "../../unit/clients/macos.fixtures.ts";

const realTalosctl = findTool("talosctl") ?? "talosctl";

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
  const server = createSecureServer(tls).on("stream", (stream: ServerHttp2Stream, headers) => {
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
    const address = loopbackAddresses.olderTalos;
    const { methods, credentials } = await startTalos(address, "v1.12.6");
    // Like a file on macOS, a pipe is empty when it is opened again.
    const talosctl = [`cat <&3 | exec "${realTalosctl}" "$@" 3<&0 </dev/null`];
    const { run, temporaryFiles } = computer({ talosctl });
    const { stderr } = await run(`
      const { Talos } = ${load("lib/clients/talos/client.ts")};
      await new Talos(${JSON.stringify(credentials)})
        .upgrade("${address}", "registry.example/installer:v1.13.9", { kexec: true });`);
    expect(stderr).toBe("");
    expect(methods).toContain("Upgrade");
    expect(temporaryFiles()).toEqual([]);
  });
});

test("the program finds the same Pulumi process in a preview and in its update", async () => {
  const { root, args, options } = computer({ up: ["echo $$", '"$@"', '"$@"', "true"] });
  const pulumi = join(root, "pulumi");
  symlinkSync("/bin/bash", pulumi);
  const program = `
      const { findUserCommand } = ${load("lib/clients/pulumi-process.ts")};
      console.log(JSON.stringify(findUserCommand()));`;
  const { stdout } = await execa(pulumi, ["up", process.execPath, ...args(program)], options);
  const [pid, preview, update] = stdout.split("\n").map((line) => JSON.parse(line));
  const startTime = expect.stringMatching(/^\w+$/);
  expect(preview).toMatchObject({ pid, subcommand: "up", startTime });
  expect(update).toEqual(preview);
});
