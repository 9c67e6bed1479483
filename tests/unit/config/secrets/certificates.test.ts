/** The derived credentials are an input of every step, so any difference reruns all of them. */
import { generateKeyPairSync, X509Certificate } from "node:crypto";
import { join } from "node:path";
import { describe, expect, test } from "vitest";
import { stringify } from "yaml";
import { readTalosconfigFile } from "../../../../lib/clients/client-configs.ts";
import type { Credentials } from "../../../../lib/clients/credentials.ts";
import type { Bundle } from "../../../../lib/config/secrets/bundle.ts";
import { findBundleProblems } from "../../../../lib/config/secrets/bundle-checks.ts";
import {
  kubernetesCredentials,
  talosCredentials,
  userCredentials,
} from "../../../../lib/config/secrets/certificates.ts";
import type { CertificateAuthority } from "../../../../lib/config/secrets/x509.ts";
import { sha256 } from "../../../../lib/util/strings.ts";
import { project } from "../../../support/project.ts";
import { caWith, fixedCa } from "./certificates.fixtures.ts";

const bundleWith = (ca: CertificateAuthority) => ({ certs: { os: ca, k8s: ca } }) as Bundle;
const onCurve = (namedCurve: string) => generateKeyPairSync("ec", { namedCurve });
const problemsOf = ({ crt, key }: CertificateAuthority) =>
  findBundleProblems(new Map(Object.entries({ "certs.os.crt": crt, "certs.os.key": key })));

describe.each([
  ["Ed25519", generateKeyPairSync("ed25519")],
  ["P-256", onCurve("P-256")],
  ["P-384", onCurve("P-384")],
  ["P-521", onCurve("P-521")],
  ["RSA", generateKeyPairSync("rsa", { modulusLength: 2048 })],
])("a CA with an %s key", (_type, { privateKey, publicKey }) => {
  const bundle = bundleWith(caWith(privateKey));

  test("is accepted", () => {
    expect(problemsOf(bundle.certs.os)).toEqual([]);
  });

  test.each([talosCredentials, userCredentials])("gives the same %o in every run", (derive) => {
    expect(derive(bundle)).toEqual(derive(bundle));
  });

  test.each([talosCredentials, kubernetesCredentials])("has signed the %o", (issue) => {
    expect(new X509Certificate(atob(issue(bundle).crt)).verify(publicKey)).toBe(true);
  });
});

test("an Ed25519 CA gives the credentials that stacks have stored since 0.9.0", () => {
  const bundle = bundleWith(fixedCa);
  const digestOf = ({ crt, key }: Credentials) => sha256(crt + key);
  expect(digestOf(talosCredentials(bundle))).toBe(
    "04f403d8469ebbfef01b2658090863e4c3d6e328f2830ce7122dfa026a6f89e2",
  );
  expect(digestOf(userCredentials(bundle, Date.UTC(2030, 0)))).toBe(
    "05c772ed0bf1ec30e19caf14e5ae41b18636bfb497c0ea4df29f46a9f5f293e0",
  );
});

test("a CA on a curve that Talos's TLS lacks is refused", () => {
  expect(problemsOf(caWith(onCurve("secp256k1").privateKey))).toEqual([
    { path: "certs.os.key", detail: expect.stringContaining("P-256, P-384 or P-521") },
  ]);
});

describe("a post-quantum Talos CA is refused, with its cause and a way out,", () => {
  const ca = caWith(generateKeyPairSync("ml-dsa-65").privateKey);
  const advice = /ML-DSA.*Talos provider.*rotate-ca --with-pqc=false/;

  test("in the secrets, even if Node.js cannot read its key", () => {
    expect(problemsOf({ ...ca, key: btoa("unreadable") })).toEqual([
      { path: "certs.os", detail: expect.stringMatching(advice) },
    ]);
  });

  test("in a talosconfig", () => {
    const config = stringify({ context: "a", contexts: { a: { ...ca, ca: ca.crt } } });
    expect(() => readTalosconfigFile(join(project({ config }), "config"))).toThrow(advice);
  });
});
