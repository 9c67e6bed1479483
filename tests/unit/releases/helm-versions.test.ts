import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect, onTestFinished, test, vi } from "vitest";
import { Helm } from "../../../lib/clients/helm/install.ts";

test.each([
  ["v3.22.0+gabc", false],
  ["v4.2.0+gabc", true],
])("Helm %s applies client-side", async (version, needsFlag) => {
  const folder = mkdtempSync(join(tmpdir(), "phoebe-test-"));
  onTestFinished(() => {
    vi.unstubAllEnvs();
    rmSync(folder, { recursive: true });
  });
  const script = `#!/bin/sh\necho "$@" > "${folder}/$1"\necho ${version}\n`;
  writeFileSync(join(folder, "helm"), script, { mode: 0o700 });
  vi.stubEnv("PATH", `${folder}:${process.env.PATH}`);

  const helm = new Helm("https://127.0.0.1:1", { ca: "", crt: "", key: "" });
  const release = { namespace: "system", name: "app" };
  await helm.install({ ...release, chart: "a.tgz", values: {}, labels: {}, timeoutSeconds: 1 });
  await helm.rollBack(release, 1);
  for (const command of ["install", "rollback"]) {
    const args = readFileSync(join(folder, command), "utf8");
    expect(args.includes("--server-side=false"), command).toBe(needsFlag);
  }
});
