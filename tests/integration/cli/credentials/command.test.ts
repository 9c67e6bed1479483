/** `phoebe kubeconfig` and `phoebe talosconfig`, without Pulumi or a cluster. */

import { X509Certificate } from "node:crypto";
import { readFileSync, statSync } from "node:fs";
import { join } from "node:path";
import { describe, expect, test } from "vitest";
import { parse, stringify } from "yaml";
import type { ClientConfigKind } from "../../../../cli/credentials/file.ts";
import { readKubeconfig } from "../../../../lib/clients/credentials.ts";
import { generateSecrets } from "../../../../lib/config/machines/generate.ts";
import { expiryOf, issueTalosClient } from "../../../../lib/config/secrets/certificates.ts";
import { defaultSettings } from "../../../support/project.ts";
import { helpersFor } from "../../../unit/cli/credentials/command.fixtures.ts";
import { cliProject } from "../../../unit/cli/phoebe.ts";

// This version's keys are quick to generate.
const bundle = await generateSecrets("v1.6");

const read = (path: string) => readFileSync(path, "utf8");
const modeOf = (path: string) => statSync(path).mode & 0o777;
const certificateOf = ({ crt }: { crt: string }) => new X509Certificate(atob(crt));
const hoursLeft = ({ validToDate }: X509Certificate) => (+validToDate - Date.now()) / 3_600_000;
const homeProject = (files = {}) => cliProject({ "talsecret.yaml": stringify(bundle), ...files });

test("kubeconfig writes a private file for a year, even if a patch is broken", async () => {
  const { root, run } = homeProject({ "patches/global/time.yaml": "[" });
  const { stdout, stderr } = await run("kubeconfig", "--stack", "home");
  expect(stderr).toBe("");
  expect(stdout).toMatch(
    /^Wrote the context admin@home to \S+\.\nThe certificate expires at [-\d: ]+ UTC\.$/,
  );

  const file = join(root, "kubeconfig");
  const config = readKubeconfig(read(file));
  const certificate = certificateOf(config);
  expect(modeOf(file)).toBe(0o600);
  expect(config).toMatchObject({ server: defaultSettings.endpoint, ca: bundle.certs.k8s.crt });
  expect(certificate.subject).toBe("O=system:masters\nCN=admin");
  expect(certificate.verify(certificateOf(bundle.certs.k8s).publicKey)).toBe(true);
  expect(hoursLeft(certificate)).toBeCloseTo(365 * 24, 1);
});

test("talosconfig merges a context for a role into the usual file", async () => {
  const existing = { context: "other", contexts: { other: { ca: "a" } } };
  const { root, run } = homeProject({ "bin/.talos/config": stringify(existing) });
  const options = ["--merge", "--role", "os:reader", "--ttl", "2d"];
  expect((await run("talosconfig", "--stack", "home", ...options)).stderr).toBe("");

  const file = join(root, "bin/.talos/config");
  const { context, contexts } = parse(read(file));
  expect(modeOf(file)).toBe(0o600);
  expect(context).toBe("reader@home");
  expect(contexts).toMatchObject({
    ...existing.contexts,
    "reader@home": { endpoints: ["10.0.0.11"], nodes: ["10.0.0.11", "10.0.0.21"] },
  });
  const certificate = certificateOf(contexts[context]);
  expect(certificate.subject).toBe("O=os:reader");
  expect(certificate.verify(certificateOf(bundle.certs.os).publicKey)).toBe(true);
  expect(hoursLeft(certificate)).toBeCloseTo(48, 1);
});

test.each(["kubeconfig", "talosconfig"])("%s shortens a lifetime only for --ttl", async (kind) => {
  const { run } = homeProject();
  const merge = async (...options: string[]) =>
    (await run(kind, "--stack", "home", "--merge", ...options)).stdout;
  const expiryIn = (output: string) => /expires at (.*) UTC/.exec(output)?.[1] ?? "";

  const first = await merge("--ttl=1000d");
  const second = await merge();
  expect(second).toContain("Kept the existing certificate");
  expect(expiryIn(second)).toBe(expiryIn(first));
  const third = await merge("--ttl=1h");
  expect(third).not.toContain("Kept");
  expect(expiryIn(third) < expiryIn(first)).toBe(true);
});

test.each(["--ttl=0h", "--ttl=12", "--role=root"])("%s is refused", async (option) => {
  expect((await homeProject().run("talosconfig", option)).stderr).toContain("is invalid");
});

test("a certificate does not outlive its CA", () => {
  const credentials = issueTalosClient(bundle, "os:admin", 1e15);
  expect(expiryOf(credentials)).toEqual(certificateOf(bundle.certs.os).validToDate);
});

describe.each<ClientConfigKind>(["kubeconfig", "talosconfig"])("writing a %s", (kind) => {
  const { fileWith, write } = helpersFor(kind);

  test("never replaces a file of another kind", () => {
    expect(() => write(fileWith(stringify(bundle)), { force: true })).toThrow(`is not a ${kind}`);
  });
});
