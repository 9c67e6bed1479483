/** Tests which lines of a file look like secrets. */

import { expect, test } from "vitest";
import { findSecretLines } from "../../../../lib/config/secrets/secret-lines.ts";

const shownLinesOf = (text: string) => {
  const hidden = findSecretLines(text);
  return text.split("\n").filter((_, index) => !hidden.has(index));
};

test.each([
  "hunter2",
  "  hunter2!  ",
  "hunter2\r",
  "admin:$apr1$hunter2",
  '  "hunter2",',
  'password = "hunter2"',
  "DB_PASS=hunter2",
  "pwd: hunter2",
  "requirepass hunter2",
  'psk="hunter2"',
  "key = hunter2",
  "# The old password was hunter2",
  "AUTH_TOKEN_ROOT=hunter2",
  "<password>hunter2 b</password>",
  '{ "auth": "hunter2" }',
  "Authorization: Bearer hunter2",
  "url = https://hunter2@example.org",
  "url = https://example.org/?sig=hunter2",
  "MONITOR ups@nas 1 remote hunter2 secondary",
  "neighbor 192.0.2.1 password hunter2",
  "id = ghp_hunter2AbCdEfGhIjKlMn",
  "hunter2 = 0123456789abcdef0123456789abcdef",
  "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIhunter2 me@home",
  "data: |\n  aHVudGVyMmh1bnRlcjJodW50ZXIyhunter2\n  hunter2=",
  "password:\n  hunter2 b",
  "password =\nhunter2 b",
  "password: |\n  hunter2 a\n\n  hunter2 b",
  "password: a\n  hunter2 b",
  "tokens:\n- hunter2 a\n- hunter2 b",
  'token = """\nhunter2 a\nhunter2 b\n"""',
  "tokens = [\n'hunter2 a',\n'hunter2 b'\n]",
  "PASSWORD=a\\\nhunter2 b",
  "args:\n  - --token\n  - hunter2",
  "- name: DB_PASSWORD_ROOT\n  value: >\n    hunter2 b",
  "stringData:\n  a: hunter2\nkind: Secret",
  'items:\n- { "kind": "Secret",\n  "data": { "a": "hunter2" } }',
  "-----BEGIN CERTIFICATE-----\nhunter2 a\n-----END CERTIFICATE-----",
  "-----BEGIN A-----\na\n-----END A----------BEGIN B-----\nhunter2 b\n-----END B-----",
  "ca: |\n  -----BEGIN RSA PRIVATE KEY-----\n  Comment: hunter2",
  "---- BEGIN SSH2 PUBLIC KEY ----\nComment: hunter2\n---- END SSH2 PUBLIC KEY ----",
])("%j is hidden", (text) => {
  expect(shownLinesOf(`first = 1\n${text}\n`).join("\n")).not.toContain("hunter2");
});

test.each([
  '[plugins."io.containerd.cri.v1.images"]\n  discard_unpacked_layers = false\n',
  "[plugins]\n  [plugins.a.runtimes.runc.options]\n    SystemdCgroup = true",
  "[ NFSMount_Global_Options ]\nnfsvers=4.2\nhard=True",
  'SUBSYSTEM=="drm", KERNEL=="renderD*", GROUP="44", MODE="0660"',
  'SUBSYSTEM=="tty",ATTRS{idVendor}=="10c4",SYMLINK+="zigbee"',
  'cdi_spec_dirs = [\n  "/var/cdi/static",\n  "/var/cdi/dynamic"\n]',
  "#!/bin/sh\nif true\nthen\n  exit 0\nfi",
  '{\n  "plugins": [\n    { "type": "bridge" }\n  ]\n}',
  `spec:\n  automountServiceAccountToken: false\n  image: a@sha256:${"0a".repeat(32)}`,
])("%j is shown", (text) => {
  expect(findSecretLines(text)).toEqual(new Set());
});

test.each([
  "password = a",
  "password: |\n  a",
  "-----BEGIN A-----\na\n-----END A-----",
  "kind: Secret\ndata:\n  a: b\n---",
])("the lines after %j are shown", (text) => {
  expect(shownLinesOf(`${text}\nlast: 1`)).toContain("last: 1");
});
