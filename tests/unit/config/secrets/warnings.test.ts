/** Secrets that are written in plain text in patches, manifests and schematics. */

import { describe, expect, test } from "vitest";
import { readDocuments } from "../../../../lib/config/apps/documents.ts";
import { readApps } from "../../../../lib/config/apps/read.ts";
import { manifestSecretWarnings, plainSecretsIn } from "../../../../lib/config/secrets/warnings.ts";
import { git, project } from "../../../support/project.ts";

// The last column is the path of the plaintext secret, or undefined if there is none.
test.each<[string, string, string | undefined]>([
  [
    "a registry's password",
    "machine: { registries: { config: { a.b: " +
      "{ auth: { username: puller, password: hunter2 } } } } }",
    "auth.password",
  ],
  [
    "a variable of an extension",
    "kind: ExtensionServiceConfig\nenvironment: [TS_AUTHKEY=tskey-1]",
    "environment[0]",
  ],
  [
    "a Secret among inline manifests",
    'cluster: { inlineManifests: [{ name: a, contents: "kind: Secret\\ndata: { a: YQ== }" }] }',
    "[0].contents",
  ],
  [
    "a password in a URL",
    "machine: { env: { https_proxy: 'http://a:hunter2@proxy:80' } }",
    "env.https_proxy",
  ],
  [
    "a private key",
    `kind: RegistryTLSConfig\nclientIdentity: { key: ${btoa("-----BEGIN EC PRIVATE KEY-----")} }`,
    "clientIdentity.key",
  ],
  ["a registry's encoded login", "kind: RegistryAuthConfig\nauth: YTpodW50ZXIy", "auth"],
  [
    "a password in a variable's URL",
    "environment: ['PROXY=http://a:hunter2@proxy']",
    "environment[0]",
  ],
  ["a passphrase with spaces", "static: { passphrase: hunter2 and more }", "static.passphrase"],
  ["a WireGuard file", 'files: [{ content: "[Interface]\\nPrivateKey = hunter2" }]', "content"],
  ["a variable that names a file", "environment: [CREDENTIALS=/var/a.json]", undefined],
  ["a placeholder", "machine: { token: <trustdinfo.token> }", undefined],
  [
    "a reference",
    "machine: { registries: { config: { a.b: " +
      "{ auth: { password: op://vault/registry/password } } } } }",
    undefined,
  ],
  [
    "a flag",
    "cluster: { apiServer: { extraArgs: " +
      "{ authentication-token-webhook-cache-ttl: 10s, token-auth-file: /a } } }",
    undefined,
  ],
])("the plaintext warning classifies %s", async (_, text, path) => {
  const found = plainSecretsIn("a.yaml", text);
  expect(found).toEqual(
    path
      ? [
          {
            path: expect.stringContaining(path),
            detail: expect.stringContaining("docs/guides/secrets.md"),
          },
        ]
      : [],
  );
  expect(JSON.stringify(found)).not.toContain("hunter2");
});

test.each(["a", "/", "+", "0"])("a WireGuard key that starts with %s gets a warning", (first) => {
  for (const rest of ["b".repeat(42), "b/".repeat(21), "b+".repeat(21)]) {
    const key = `${first}${rest}=`;
    const patch = `privateKey: ${key}\npeers: [{ presharedKey: ${key}, publicKey: ${key} }]
environment: [WG_PRIVATE_KEY=${key}]\nsecret: ${key}`;
    expect(plainSecretsIn("a.yaml", patch).map(({ path }) => path.split(" ")[1])).toEqual([
      "privateKey",
      "peers[0].presharedKey",
      "environment[0]",
      "secret",
    ]);
  }
});

describe("a Secret manifest", () => {
  const file = "apps/web/manifests/a.yaml";
  const secret = (body: string) => `apiVersion: v1\nkind: Secret\nmetadata: { name: a }\n${body}\n`;
  const repository = (files: Record<string, string>) => {
    const root = project(files);
    git(root, "init", "--quiet");
    return root;
  };

  test.each([
    ["stringData: { age.agekey: hunter2 }", 1],
    ["data: { password: aHVudGVyMg== }", 1],
    ["stringData: { a: op://vault/item/a, b: hunter2 }", 1],
    ["stringData: { username: git, known_hosts: a, password: op://vault/item/a }", 0],
    ["type: kubernetes.io/service-account-token", 0],
  ])("with %s gets %i warnings", (body, count) => {
    const { warnings } = readApps(repository({ [file]: secret(body) }), "apps");
    expect(warnings).toEqual(Array(count).fill(expect.stringContaining(`${file}:1: has a Secret`)));
    expect(warnings.join()).not.toContain("hunter2");
  });

  test("that git ignores gets no warning", () => {
    const root = repository({ [file]: secret("stringData: { a: b }"), ".gitignore": "a.yaml" });
    expect(readApps(root, "apps").warnings).toEqual([]);
  });

  test.each([
    ["literals: [token=hunter2]", 1],
    ["files: [age.agekey=key.txt]", 1],
    ["envs: [key.txt]", 1],
    ["files: [age.agekey=ignored.txt, ca.crt]", 0],
  ])("that is generated from %s gets %i warnings", (input, count) => {
    const root = repository({
      "kustomization.yaml": `secretGenerator: [{ name: a, ${input} }]`,
      ".gitignore": "ignored.txt",
    });
    const warnings = readDocuments(root, "kustomization.yaml").flatMap(manifestSecretWarnings);
    expect(warnings).toHaveLength(count);
  });
});

describe("in Helm values", () => {
  const folder = "apps/kube-system/cilium";
  const warningsOf = (values: string) =>
    readApps(project({ [`${folder}/values.yaml`]: values }), "apps").warnings;

  test.each([
    ["auth: { password: hunter2 }", "auth.password"],
    ["adminPassword: 20240101", "adminPassword"],
    ["cloudflare: { apiToken: abcdef }", "cloudflare.apiToken"],
    ["s3: { secretKey: wJalr9XUtn7FEMI }", "s3.secretKey"],
    ["env: [{ name: DB_PASSWORD, value: hunter2 }]", "env[0].value"],
    ["url: postgres://app:hunter2@db/app", "url"],
  ])("%s gets a warning, which does not show the value", (values, path) => {
    const [warning, ...others] = warningsOf(values);
    expect(warning).toContain(`${folder}/values.yaml: ${path}: looks like a secret`);
    expect([warning?.match(/hunter2|20240101|abcdef|wJalr/), others]).toEqual([null, []]);
  });

  test.each([
    "auth: { existingSecret: db-login, passwordKey: password, secretName: tls1 }",
    "imagePullSecrets: [registry-login]",
    "env: [{ name: TOKEN, valueFrom: { secretKeyRef: { name: a, key: b } } }]",
    "password: ''",
    "password: '{{ .Values.other }}'",
    "clientSecret: $__file{/etc/secret}",
    "url: postgres://app:$(PASSWORD)@db/app",
    "automountServiceAccountToken: false",
    "apikeyKey: tmdb_apikey",
    "env: { MAX_TOKENS: '131072' }",
    "tokenUrl: https://login.example/token",
  ])("%s gets none", (values) => expect(warningsOf(values)).toEqual([]));
});
