import { describe, expect, test } from "vitest";
import { seemsToContainSecret } from "../../../../lib/config/secrets/detection.ts";
import { SecretExtractor } from "../../../../lib/setup/import/secrets.ts";

describe("an inline manifest or file", () => {
  test.each([
    "automountServiceAccountToken: false\n",
    "secret:\n  secretName: tls\n",
    "imagePullSecrets:\n  - name: registry\n",
    "- name: TOKEN\n  valueFrom:\n    secretKeyRef: { name: a, key: token }\n",
    "- --token-file=/run/token\n- --password=$(PASSWORD)\n",
    "resources: [secrets]\n",
    "topologyKey: zone\nkey: role\nbypass: all\nproxy_pass: upstream\n",
    "- --authorization-mode=Node\n- --client-key=/etc/tls.key\n",
    "# The password is read from a file\n",
    `ca.crt: ${btoa("-----BEGIN CERTIFICATE-----\nabc")}`,
  ])("is not a secret with %j", (text) => expect(seemsToContainSecret(text)).toBe(false));

  test.each([
    "kind: Secret\n",
    '{"kind":"Secret"}',
    "automountServiceAccountToken: false\npassword: 1234\n",
    "password:\n  hunter2\n",
    "password: |\n  hunter2\n",
    'password = "true story"',
    "password={x7",
    "- name: DB_PASSWORD\n  value: hunter2\n",
    "args: [--api-token=abc]",
    "url: https://me:hunter2@example.com",
    "url: redis://:hunter2@example.com",
    "[Interface]\nPrivateKey = abc=\n",
    "PresharedKey = abc=",
    '[registry.configs."ghcr.io".auth]\n  auth = "bWU6aHVudGVyMg=="\n',
    "Authorization: Bearer abc",
    "DB_PASS=hunter2",
    "agent --token abc",
    "args:\n  - --password\n  - hunter2\n",
    "neighbor 10.0.0.1 password hunter2\n",
    "machine example.com\n  password hunter2\n",
    'auth="bWU6aHVudGVyMg=="',
    "agent --join-token abc",
    "agent --authkey abc",
    "license_key: abc",
    "redirect_token: abc",
    "AGE-SECRET-KEY-1ABC",
    `client-key-data: ${btoa("-----BEGIN EC PRIVATE KEY-----\nabc")}`,
  ])("is a secret with %j", (text) => expect(seemsToContainSecret(text)).toBe(true));
});

test.each([
  ["password", "1234", true],
  ["passphrase", "24.12.1990", true],
  ["X-Api-Key", "abc", true],
  ["MINIO_SECRET_KEY", "abc", true],
  ["DB_PASS", "abc", true],
  ["auth", "abc", true],
  ["apiKey", "abc", true],
  ["proxy", "http://me:hunter2@proxy:3128", true],
  ["path", "/hook?token=abc", true],
  ["enable-bootstrap-token-auth", "true", false],
  ["publicKey", "abc", false],
  ["password", "", false],
])("the setting %s: %j is a secret: %s", (key, value, isSecret) => {
  const extractor = new SecretExtractor("home", [], new Map());
  extractor.extract(new Map([["Document", { [key]: value }]]), new Map());
  expect([...extractor.values.values()]).toEqual(isSecret ? [value] : []);
});

test("an extension's file is a secret, whatever it looks like", () => {
  const extractor = new SecretExtractor("home", [], new Map());
  const document = { configFiles: [{ content: "MONITOR ups 1 me hunter2" }] };
  extractor.extract(new Map([["ExtensionServiceConfig nut", document]]), new Map());
  expect([...extractor.values.values()]).toEqual(["MONITOR ups 1 me hunter2"]);
});

test("a secret of the cluster becomes a reference where its placeholder would be refused", () => {
  const extractor = new SecretExtractor("home", [], new Map([["<trustdinfo.token>", "abc.def"]]));
  const machine = { token: "<trustdinfo.token>", nodeAnnotations: { join: "<trustdinfo.token>" } };

  const extracted = extractor.extract(new Map([["", { machine }]]), new Map());

  const join = "op://home/patches/machine-nodeAnnotations-join";
  expect(extracted.get("")).toEqual({ machine: { ...machine, nodeAnnotations: { join } } });
  expect(extractor.values.get(join)).toBe("abc.def");
});
