import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect, onTestFinished, test, vi } from "vitest";
import { Helm } from "../../../lib/clients/helm/install.ts";

/** Installs and rolls back with a fake Helm. Returns a function that reads what Helm has got. */
async function runHelm(version: string) {
  const folder = mkdtempSync(join(tmpdir(), "phoebe-test-"));
  onTestFinished(() => {
    vi.unstubAllEnvs();
    rmSync(folder, { recursive: true });
  });
  const script = `#!/bin/sh
    [ "$1" = version ] && echo ${version} && exit
    echo "$@" > "${folder}/$1"
    env > "${folder}/$1.env"
    for argument; do
      case "$argument" in
        --values=-) cat > "${folder}/$1.values";;
        --kubeconfig=*) cat "\${argument#*=}" > "${folder}/$1.kubeconfig";;
      esac
    done`;
  writeFileSync(join(folder, "helm"), script, { mode: 0o700 });
  vi.stubEnv("PATH", `${folder}:${process.env.PATH}`);
  vi.stubEnv("HELM_KUBEAPISERVER", "https://another.example");

  const helm = new Helm("https://127.0.0.1:1", { ca: "", crt: "", key: btoa("admin-key") });
  const release = { namespace: "system", name: "app" };
  const values = { password: "hunter2" };
  await helm.install({ ...release, chart: "a.tgz", values, labels: {}, timeoutSeconds: 1 });
  await helm.rollBack(release, 1);
  return (name: string) => readFileSync(join(folder, name), "utf8");
}

test.each([
  ["v3.22.0+gabc", false],
  ["v4.2.0+gabc", true],
])("Helm %s applies client-side", async (version, needsFlag) => {
  const read = await runHelm(version);
  for (const command of ["install", "rollback"])
    expect(read(command).includes("--server-side=false"), command).toBe(needsFlag);
});

test("Helm gets a release's values on its standard input, and not as arguments", async () => {
  const read = await runHelm("v4.2.0");
  expect(JSON.parse(read("install.values"))).toEqual({ password: "hunter2" });
  expect(read("install")).not.toContain("hunter2");
});

test("Helm gets the stack's cluster, and its private key only in the environment", async () => {
  const read = await runHelm("v4.2.0");
  expect(read("install.kubeconfig")).toContain("https://127.0.0.1:1");
  expect(read("install.env")).not.toContain("another.example");
  expect(read("install.env")).toContain("admin-key");
  for (const key of ["admin-key", btoa("admin-key")])
    expect(read("install") + read("install.kubeconfig")).not.toContain(key);
});
