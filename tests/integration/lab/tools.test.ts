import { execFileSync } from "node:child_process";
import { createHash } from "node:crypto";
import { existsSync, mkdirSync, readFileSync, statSync, writeFileSync } from "node:fs";
import { createServer } from "node:http";
import { join } from "node:path";
import { afterEach, expect, test, vi } from "vitest";
import type { Cluster } from "../../../lib/config/schema.ts";
import { arch } from "../../../lib/setup/tool-releases.ts";
import { project } from "../../support/project.ts";
import { listen } from "../../support/proxies.ts";

const executable = "an executable";
const sha256 = (content: string | Buffer) => createHash("sha256").update(content).digest("hex");

afterEach(() => void vi.unstubAllEnvs());

/** Loads the modules with an empty cache, and a mirror whose `.sha256` files hold `checksum`. */
async function loadWithMirror(checksum = sha256(executable)) {
  const folder = project({ "release/etcd": "", "release/etcdutl": "", "release/helm": "" });
  vi.stubEnv("LAB_TOOLS", join(folder, "cache"));
  vi.resetModules();
  const tools = await import("../../../lab/tools.ts");

  const archive = execFileSync("tar", ["-cz", "-C", folder, "release"]);
  const archiveName = `etcd-${tools.etcd().version}-linux-${arch}.tar.gz`;
  const requested: string[] = [];
  const server = createServer(({ url = "" }, response) => {
    requested.push(url);
    if (url.endsWith("SHA256SUMS"))
      return response.end(`${sha256("")}  other.tar.gz\n${sha256(archive)}  ${archiveName}\n`);
    if (url.endsWith(".sha256sum")) return response.end(sha256(archive));
    if (/\.(sha256|txt)$/.test(url)) return response.end(checksum);
    return response.end(url.endsWith(".tar.gz") ? archive : executable);
  });
  vi.stubEnv("LAB_PUBLISHERS", `http://127.0.0.1:${await listen(server)}`);
  return { requested, ...tools, ...(await import("../../../lab/install-tools.ts")) };
}

test("extracts an archive", async () => {
  const { ensureTools, etcd, programOf } = await loadWithMirror();
  await ensureTools([{ ...etcd(), source: undefined }]);
  expect(existsSync(programOf(etcd(), "etcdutl"))).toBe(true);
});

test("downloads a Kubernetes version that cannot be built from source", async () => {
  const { ensureTools, kubernetes, programOf } = await loadWithMirror();
  await ensureTools([kubernetes("v1.37.99")]);
  const path = programOf(kubernetes("v1.37.99"), "kube-apiserver");
  expect(readFileSync(path, "utf8")).toBe(executable);
  expect(statSync(path).mode & 0o100).toBe(0o100);
});

test("the emulated Kubernetes is the newest one's source, and is never downloaded", async () => {
  const { emulatedKubernetes, kubernetes, kubernetesVersions } = await loadWithMirror();
  const [previous, newest] = kubernetesVersions().slice(-2).map(kubernetes);
  const { version, downloads, source } = kubernetes(emulatedKubernetes());
  expect([version, downloads]).toEqual([previous?.version.replace(/\d+$/, "90"), []]);
  expect(source?.module).toBe(newest?.source?.module);
  expect(source?.variables).toEqual({
    ...previous?.source?.variables,
    "k8s.io/component-base/version.gitVersion": version,
  });
});

test("rejects a download that differs from the published checksum", async () => {
  const { ensureTools, kubernetes, isMissing } = await loadWithMirror(sha256("another"));
  await expect(ensureTools([kubernetes("v1.37.99")])).rejects.toThrow(
    /Checksum mismatch.*apiserver/,
  );
  expect(isMissing(kubernetes("v1.37.99"))).toBe(true);
});

test.each([
  [["v1.13.2", "v1.14.19"], undefined],
  [["v1.99.1", "v1.99.0", "v1.14.1"], "v1.99.1"],
  [["v1.99.0-beta.0"], "v1.99.0-beta.0"],
])("a lab with Talos %j gets the talosctl %s, or else the pinned one", async (versions, wanted) => {
  const { talosctl, talosctlFor } = await loadWithMirror();
  expect(talosctlFor(versions)).toEqual(talosctl(wanted));
});

test.each([
  ["is not published", 404, "", false],
  ["could not be downloaded", 403, "", true],
  ["Checksum mismatch", 200, sha256("another"), false],
])("a newer talosctl: %s (HTTP %i)", async (message, status, body, isUnchecked) => {
  const { ensureTools, talosctlFor, isMissing } = await loadWithMirror();
  const { UncheckedError } = await import("../../../lib/util/errors.ts");
  const server = createServer((_, response) => response.writeHead(status).end(body));
  vi.stubEnv("LAB_PUBLISHERS", `http://127.0.0.1:${await listen(server)}`);

  const tool = talosctlFor(["v1.99.0"]);
  const error = await ensureTools([tool]).catch((thrown) => thrown);
  expect(error.message).toContain(message);
  expect(error instanceof UncheckedError).toBe(isUnchecked);
  expect(isMissing(tool)).toBe(true);
});

test.each([
  ["v1.14.9", "offline", "talosctl"],
  ["v1.15.2", "online", "talosctl"],
  ["v1.15.2", "offline", "talosctl-stand-in"],
  ["v1.99.0", "offline", "talosctl"],
])("a lab with Talos %s that is %s gets %s", async (version, network, name) => {
  await loadWithMirror();
  const server = createServer((_, response) => response.writeHead(403).end());
  if (network === "offline")
    vi.stubEnv("LAB_PUBLISHERS", `http://127.0.0.1:${await listen(server)}`);
  const { selectTalosctl } = await import("../../../lab/newer-talos.ts");
  expect((await selectTalosctl([version])).name).toBe(name);
});

test("talosctl's stand-in says what it is, and passes other commands to the pinned one", async () => {
  const { ensureTools, folderOf, programOf, talosctl, talosctlStandIn } = await loadWithMirror();
  mkdirSync(folderOf(talosctl()), { recursive: true });
  writeFileSync(programOf(talosctl()), '#!/bin/sh\necho "pinned: $*"', { mode: 0o700 });
  await ensureTools([talosctlStandIn()]);

  const run = (...args: string[]) =>
    execFileSync(programOf(talosctlStandIn(), "talosctl"), args, { encoding: "utf8" });
  expect(run("version", "--client")).toMatch(/^Tag: v1.15.0 .*stand-in.* v1.14/);
  expect(run("version", "--nodes", "a b")).toBe("pinned: version --nodes a b\n");
});

test("only the stand-in limits a stack's config contract", async () => {
  const { talosctl, talosctlStandIn } = await loadWithMirror();
  const { contractSettings } = await import("../../../lab/newer-talos.ts");
  const stack = (talosContract: string) => ({ talosContract }) as Cluster;
  expect(contractSettings(talosctlStandIn(), stack("v1.15"))).toEqual({ talosContract: "v1.14" });
  expect(contractSettings(talosctlStandIn(), stack("v1.13"))).toEqual({});
  expect(contractSettings(talosctl("v1.15.0"), stack("v1.15"))).toEqual({});
});
