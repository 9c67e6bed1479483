/** Which credentials `phoebe kubeconfig` and `phoebe talosconfig` replace, keep or refuse to lose. */

import "reflect-metadata";
import { generateKeyPairSync, KeyObject, randomBytes } from "node:crypto";
import { readFileSync } from "node:fs";
import { delimiter } from "node:path";
import { X509CertificateGenerator } from "@peculiar/x509";
import { describe, expect, onTestFinished, test, vi } from "vitest";
import { parse, stringify } from "yaml";
import {
  type ClientConfigKind,
  type WriteOptions,
  writeClientConfig,
} from "../../../../cli/credentials/file.ts";
import {
  type Credentials,
  kubeconfigFor,
  talosconfigFor,
} from "../../../../lib/clients/credentials.ts";
import { issueClientCertificate } from "../../../../lib/config/secrets/x509.ts";
import { helpersFor } from "./command.fixtures.ts";

const start = Date.now();
const inDays = (days: number) => new Date(start + days * 86_400_000);
const read = (path: string) => readFileSync(path, "utf8");

/** Creates a CA, and returns a function that issues its client certificates. */
async function createCa(caDays: number) {
  const algorithm = { name: "ECDSA", namedCurve: "P-256", hash: "SHA-256" };
  const keys = await crypto.subtle.generateKey(algorithm, true, ["sign", "verify"]);
  const request = { name: "O=ca", keys, signingAlgorithm: algorithm, notAfter: inDays(caDays) };
  const certificate = await X509CertificateGenerator.createSelfSigned(request);
  const key = KeyObject.from(keys.privateKey).export({ format: "pem", type: "pkcs8" });
  const ca = { crt: btoa(certificate.toString("pem")), key: btoa(String(key)) };
  return (days: number, organization = "admins") =>
    issueClientCertificate(ca, {
      subject: { organization },
      key: generateKeyPairSync("ed25519").privateKey,
      serial: randomBytes(15),
      notBefore: inDays(-400),
      notAfter: inDays(days),
    });
}

const [ours, theirs, expiring] = await Promise.all([createCa(3650), createCa(3650), createCa(30)]);

describe.each<ClientConfigKind>(["kubeconfig", "talosconfig"])("a %s", (kind) => {
  const { fileWith } = helpersFor(kind);
  const configFor = (credentials: Credentials, address = "new", name = "home") =>
    kind === "kubeconfig"
      ? kubeconfigFor(name, `https://${address}`, credentials)
      : talosconfigFor(name, [address], [address], credentials);

  describe.each([{}, { merge: true }])("written with %j", (mode) => {
    function writeOver(old: Credentials, issued: Credentials, options: WriteOptions = {}) {
      const file = fileWith(configFor(old, "old"));
      writeClientConfig(kind, file, configFor(issued), { ...mode, ...options });
      return parse(read(file));
    }

    test("keeps a certificate that lasts longer, with the new addresses", () => {
      const old = ours(1000);
      expect(writeOver(old, ours(365))).toEqual(parse(configFor(old)));
    });

    test.each([{ ttl: 1 }, { force: true }])("replaces a longer certificate for %j", (options) => {
      const issued = ours(1);
      expect(writeOver(ours(365), issued, options)).toEqual(parse(configFor(issued)));
    });

    test.each([
      ["was issued a minute ago", ours(365 - 1 / 1440), ours(365)],
      ["lasts longer only after its CA has expired", expiring(365), expiring(30)],
      ["has expired, whatever its role", ours(-1, "readers"), ours(365)],
      ["lasts longer, but has another key", { ...ours(1000), key: ours(1).key }, ours(365)],
    ])("replaces a certificate that %s", (_, old, issued) => {
      expect(writeOver(old, issued)).toEqual(parse(configFor(issued)));
    });

    test.each([
      ["another role", ours(1000, "readers"), "other permissions (readers)"],
      ["the CA from before a rotation", { ...theirs(1000), ca: ours(1).ca }, "another CA"],
      ["another cluster of the same name", theirs(1000), "another CA"],
    ])("replaces a certificate of %s only for --force", (_, old, reason) => {
      const issued = ours(365);
      expect(() => writeOver(old, issued, { ttl: 1 })).toThrow(reason);
      expect(writeOver(old, issued, { force: true })).toEqual(parse(configFor(issued)));
    });
  });

  test("keeps the same cluster's other roles only with --merge, and says so", () => {
    const reader = ours(1, "readers");
    const file = fileWith(configFor(reader, "old", "reader"));
    expect(() => writeClientConfig(kind, file, configFor(ours(365)), {})).toThrow("add --merge");
    writeClientConfig(kind, file, configFor(ours(365)), { merge: true });
    expect(read(file)).toContain(reader.key);
  });
});

describe("merging a kubeconfig", () => {
  const { fileWith } = helpersFor("kubeconfig");
  const configFor = (credentials: Credentials) => kubeconfigFor("home", "https://a", credentials);
  const merge = (file: string) =>
    writeClientConfig("kubeconfig", file, configFor(ours(365)), { merge: true });
  const oidc = { exec: { command: "kubectl", args: ["oidc-login"] } };

  test.each([oidc, { token: "a" }, { "client-certificate": "a.crt", "client-key": "a.key" }])(
    "does not replace the user %j",
    (user) => {
      const config = { ...parse(configFor(ours(1))), users: [{ name: "admin@home", user }] };
      const file = fileWith(stringify(config));
      expect(() => merge(file)).toThrow("admin@home: it has a token, a login plugin");
      expect(parse(read(file))).toEqual(config);
    },
  );

  test("does not take another user's context", () => {
    const config = { ...parse(configFor(ours(1))), users: [{ name: "oidc", user: oidc }] };
    config.contexts[0].context.user = "oidc";
    expect(() => merge(fileWith(stringify(config)))).toThrow("admin@home: it has a token");
  });

  test("leaves the contexts that share its cluster or its user", () => {
    const config = parse(configFor(ours(1)));
    config.users.push({ name: "oidc", user: oidc });
    config.clusters.push({ name: "tunnel", cluster: { server: "https://tunnel" } });
    config.contexts.push(
      { name: "oidc", context: { cluster: "home", user: "oidc" } },
      { name: "tunnel", context: { cluster: "tunnel", user: "admin@home" } },
    );
    const file = fileWith(stringify(config));
    merge(file);
    const users = [{ name: "admin@home" }, { name: "oidc", user: oidc }];
    expect(parse(read(file))).toMatchObject({ ...config, users });
  });

  test("does not hide a longer certificate in a later file of KUBECONFIG", () => {
    const old = ours(1000);
    const [first, second] = [fileWith(""), fileWith(configFor(old))];
    vi.stubEnv("KUBECONFIG", [first, second].join(delimiter));
    onTestFinished(() => void vi.unstubAllEnvs());
    merge(first);
    expect(parse(read(first))).toEqual(parse(configFor(old)));
  });
});
