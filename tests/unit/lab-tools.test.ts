/** Programs are downloaded, and only as they were published. */
import { execFileSync } from "node:child_process";
import { createHash } from "node:crypto";
import {
  cpSync,
  existsSync,
  mkdirSync,
  mkdtempSync,
  readFileSync,
  rmSync,
  statSync,
  symlinkSync,
  writeFileSync,
} from "node:fs";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { execa } from "execa";
import { expect, onTestFinished, test } from "vitest";
import { etcd, root } from "../../lab/tools.ts";

/** A copy of the project without any program, and a publisher of every program. */
async function publisher(
  isGenuine: boolean,
): Promise<{ folder: string; ensure: () => Promise<{ exitCode?: number; all: string }> }> {
  const folder = mkdtempSync(join(tmpdir(), "tools-"));
  onTestFinished(() => rmSync(folder, { recursive: true }));
  for (const part of ["lab", "config", "clients", "package.json"])
    cpSync(join(root, part), join(folder, part), { recursive: true });
  symlinkSync(join(root, "node_modules"), join(folder, "node_modules"));
  mkdirSync(join(folder, "etcd-x"));
  for (const name of ["etcd", "etcdutl"])
    writeFileSync(join(folder, "etcd-x", name), "#!/bin/sh\n", { mode: 0o755 });
  const archive = execFileSync("tar", ["-cz", "-C", folder, "etcd-x"]);
  const sum = (content: string | Buffer) => createHash("sha256").update(content).digest("hex");
  const server = createServer(({ url = "" }, response) => {
    if (url.endsWith("SHA256SUMS"))
      return response.end(
        `${sum(archive)}  etcd-${etcd().version}-linux-${process.arch === "x64" ? "amd64" : "arm64"}.tar.gz\n`,
      );
    if (url.endsWith(".sha256")) return response.end(isGenuine ? sum("a program") : sum("another"));
    return response.end(url.endsWith(".tar.gz") ? archive : "a program");
  });
  await new Promise<void>((listening) => server.listen(0, "127.0.0.1", listening));
  onTestFinished(() => void server.close());
  const env = {
    LAB_TOOLS: join(folder, ".lab/tools"),
    LAB_PUBLISHERS: `http://127.0.0.1:${(server.address() as AddressInfo).port}`,
  };
  const script = `import { ensure, etcd, kubernetes } from "./lab/tools.ts";
    await ensure([etcd(), kubernetes("v1.37.99")]).catch(({ message }) => { console.error(message); process.exitCode = 1; });`;
  const run = () =>
    execa("node", ["--input-type=module-typescript", "--eval", script], {
      cwd: folder,
      env,
      reject: false,
      all: true,
    });
  return { folder, ensure: run };
}

test("an archive and single files, of any version", async () => {
  const { folder, ensure } = await publisher(true);
  const { exitCode, all } = await ensure();
  expect([exitCode, all]).toEqual([0, ""]);
  expect(existsSync(join(folder, `.lab/tools/etcd-${etcd().version}/etcdutl`))).toBe(true);
  const program = join(folder, ".lab/tools/kubernetes-v1.37.99/kube-apiserver");
  expect(readFileSync(program, "utf8")).toBe("a program");
  expect(statSync(program).mode & 0o100, "it can be run").toBe(0o100);
});

test("one that something changed on the way ends the command, and is not kept", async () => {
  const { folder, ensure } = await publisher(false);
  const { exitCode, all } = await ensure();
  expect([exitCode, all]).toEqual([
    1,
    expect.stringMatching(
      /Wrong checksum: .*kube-apiserver has [0-9a-f]{64}, and .*Nothing of it was kept/,
    ),
  ]);
  expect(existsSync(join(folder, ".lab/tools/kubernetes-v1.37.99"))).toBe(false);
});
