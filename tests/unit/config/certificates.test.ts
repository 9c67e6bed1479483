import { X509Certificate } from "node:crypto";
import { expect, test } from "vitest";
import type { Credentials } from "../../../clients/credentials.ts";
import {
  kubernetesCredentials,
  peoplesCredentials,
  talosCredentials,
} from "../../../config/certificates.ts";
import { generateSecrets } from "../../../config/render.ts";

const bundle = await generateSecrets("v1.13");
const day = 86_400_000;
const read = (base64: string) => new X509Certificate(Buffer.from(base64, "base64"));

function expectValid({ ca, crt }: Credentials, subject: string): void {
  expect(read(crt).verify(read(ca).publicKey)).toBe(true);
  expect(read(crt).subject.split("\n")).toContain(subject);
  expect(read(crt).keyUsage, "Talos refuses any other").toEqual(["1.3.6.1.5.5.7.3.2"]);
}

test("the stack's own certificate is the same in every run", async () => {
  const credentials = await talosCredentials(bundle);
  expectValid(credentials, "O=os:admin");
  expect(await talosCredentials(bundle)).toEqual(credentials);
});

test("people's certificate is renewed long before it ends", async () => {
  const now = Date.now();
  const first = await peoplesCredentials(bundle, now);
  expectValid(first, "O=os:admin");
  expect(await peoplesCredentials(bundle, now + 100 * day)).toEqual(first);
  const later = await peoplesCredentials(bundle, now + 181 * day);
  expect(later.crt).not.toBe(first.crt);
  expect(read(first.crt).validToDate.getTime()).toBeGreaterThan(now + 360 * day);
});

test("Kubernetes is asked with a certificate of minutes", async () => {
  const credentials = await kubernetesCredentials(bundle);
  expectValid(credentials, "O=system:masters");
  expect(read(credentials.crt).validToDate.getTime()).toBeLessThan(Date.now() + 3_600_000);
});
