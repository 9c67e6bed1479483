import { X509Certificate } from "node:crypto";
import { expect, test } from "vitest";
import type { Credentials } from "../../../../lib/clients/credentials.ts";
import { generateSecrets } from "../../../../lib/config/machines/generate.ts";
import {
  kubernetesCredentials,
  talosCredentials,
  userCredentials,
} from "../../../../lib/config/secrets/certificates.ts";

const bundle = await generateSecrets("v1.6");
const clientAuthOid = "1.3.6.1.5.5.7.3.2";
const day = 86_400_000;
const read = (base64: string) => new X509Certificate(Buffer.from(base64, "base64"));

function expectValid({ ca, crt }: Credentials, subject: string): void {
  expect(read(crt).verify(read(ca).publicKey)).toBe(true);
  expect(read(crt).checkIssued(read(ca))).toBe(true);
  expect(read(crt).subject.split("\n")).toContain(subject);
  expect(read(crt).keyUsage, "Talos refuses other usages").toEqual([clientAuthOid]);
}

test("the Talos client certificate that phoebe uses is the same in every run", () => {
  const credentials = talosCredentials(bundle);
  expectValid(credentials, "O=os:admin");
  expect(talosCredentials(bundle)).toEqual(credentials);
});

test("the Talos client certificate for users is renewed long before it expires", () => {
  const now = Date.now();
  const first = userCredentials(bundle, now);
  expectValid(first, "O=os:admin");
  expect(userCredentials(bundle, now + 100 * day)).toEqual(first);
  const later = userCredentials(bundle, now + 181 * day);
  expect(later.crt).not.toBe(first.crt);
  expect(read(first.crt).validToDate.getTime()).toBeGreaterThan(now + 360 * day);
});

test("the Kubernetes certificate expires within an hour", () => {
  const credentials = kubernetesCredentials(bundle);
  expectValid(credentials, "O=system:masters");
  expect(read(credentials.crt).validToDate.getTime()).toBeLessThan(Date.now() + 3_600_000);
});
