/** The Talos provider does not always verify TLS, so an impostor can write its answer. */
import { generateKeyPairSync, randomBytes } from "node:crypto";
import { setImmediate } from "node:timers/promises";
import * as pulumi from "@pulumi/pulumi";
import { beforeAll, expect, onTestFinished, test, vi } from "vitest";
import { Kubeconfig } from "../../../components/kubeconfig.ts";
import { awaitOutput } from "../../../components/program/await-output.ts";
import { type Credentials, kubeconfigFor } from "../../../lib/clients/credentials.ts";
import { generateSecrets } from "../../../lib/config/machines/generate.ts";
import type { Bundle } from "../../../lib/config/secrets/bundle.ts";
import { kubernetesCredentials } from "../../../lib/config/secrets/certificates.ts";
import { issueClientCertificate } from "../../../lib/config/secrets/x509.ts";
import type { NodeSpec } from "../../../lib/rollout/model/declared.ts";
import { recordRegistrations, registrationOf } from "../../unit/components/registrations.ts";

const endpoint = "https://k8s.example:6443";
let bundle: Bundle;
let foreign: Bundle;
beforeAll(async () => {
  [bundle, foreign] = await Promise.all([generateSecrets("v1.6"), generateSecrets("v1.6")]);
});

/** Registers a kubeconfig whose provider answers with these credentials, and a foreign server. */
async function register({ ca, crt, key }: Credentials, secrets = bundle): Promise<Kubeconfig> {
  const host = "https://impostor.example";
  const state = {
    kubeconfigRaw: kubeconfigFor("home", host, { ca, crt, key }),
    kubernetesClientConfiguration: {
      host,
      caCertificate: ca,
      clientCertificate: crt,
      clientKey: key,
    },
  };
  await pulumi.runtime.setMocks({ newResource: () => ({ id: "id", state }), call: vi.fn() });
  recordRegistrations();
  const unused = { ca: "", crt: "", key: "" };
  return new Kubeconfig("kubeconfig", {
    clusterName: "home",
    endpoint,
    nodes: [{ hostname: "c1", role: "controlplane", address: "10.0.0.1" } as NodeSpec],
    readyApiServer: undefined,
    bundle: secrets,
    talosCredentials: unused,
    previewCredentials: unused,
  });
}

test("has the declared servers and CA, whatever else the answer lists", async () => {
  const issued = kubernetesCredentials(bundle);
  const ca = btoa(atob(foreign.certs.k8s.crt) + atob(issued.ca));
  const { forUsers, forStack } = await register({ ...issued, ca });
  expect(await awaitOutput(forUsers)).toBe(kubeconfigFor("home", endpoint, issued));
  expect(await awaitOutput(forStack)).toBe(kubeconfigFor("home", "https://10.0.0.1:6443", issued));
});

const kubeletCredentials = () =>
  issueClientCertificate(bundle.certs.k8s, {
    subject: { organization: "system:nodes", commonName: "system:node:w1" },
    key: generateKeyPairSync("ec", { namedCurve: "P-256" }).privateKey,
    serial: randomBytes(15),
    notBefore: new Date(),
    notAfter: new Date(),
  });

test.each<[string, (own: Credentials, other: Credentials) => Credentials]>([
  ["its CA is not the Kubernetes CA", (own, { ca }) => ({ ...own, ca })],
  ["its certificate was not signed", ({ ca }, other) => ({ ...other, ca })],
  ["its certificate is not an administrator's", kubeletCredentials],
  ["its key does not belong", (own, { key }) => ({ ...own, key })],
  ["its certificates or its key cannot be read", (own) => ({ ...own, crt: "" })],
])("no kubeconfig is produced if %s", async (problem, forge) => {
  // A failed output also rejects promises inside Pulumi. In a program, that ends the run.
  const ignore = () => {};
  process.on("unhandledRejection", ignore);
  onTestFinished(async () => {
    await setImmediate();
    process.off("unhandledRejection", ignore);
  });

  const answer = forge(kubernetesCredentials(bundle), kubernetesCredentials(foreign));
  const { forUsers, forStack } = await register(answer);
  const message = new RegExp(`${problem}.*--replace 'urn:.*'`, "s");
  for (const output of [forUsers, forStack])
    await expect((output as unknown as { promise(): unknown }).promise()).rejects.toThrow(message);
});

test("is requested again after a rotation of the Kubernetes CA alone", async () => {
  const triggerFor = async (secrets: Bundle) => {
    await awaitOutput((await register(kubernetesCredentials(secrets), secrets)).forUsers);
    return registrationOf("kubeconfig").replacementTrigger;
  };
  const rotated = { ...bundle, certs: { ...bundle.certs, k8s: foreign.certs.k8s } };
  const before = await triggerFor(bundle);
  expect(await triggerFor(bundle)).toBe(before);
  expect(await triggerFor(rotated)).not.toBe(before);
});
