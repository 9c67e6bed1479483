import { join } from "node:path";
import { afterEach, expect, test, vi } from "vitest";
import { readPrivateVariables } from "../../../../lib/setup/import/variables.ts";
import { git, project } from "../../../support/project.ts";

afterEach(() => vi.unstubAllEnvs());

function valuesWith(files: Record<string, string>): string[] {
  const talconfig = `sans: [\${HOME_IP}, $SANS]\n# $COMMENTED\n`;
  const root = project({ ".gitignore": ".env*\n", "talos/talconfig.yaml": talconfig, ...files });
  git(root, "init", "--quiet");
  return readPrivateVariables(join(root, "talos"), new Map(), ["talconfig.yaml"]);
}

test.each([
  ["talos/.env", "HOME_IP=203.0.113.77\n"],
  [".env", '\uFEFFHOME_IP="203.0.113.77" # home\r\nUNUSED=other\r\nCOMMENTED=other\r\n'],
  [".envrc", "export HOME_IP=203.0.113.77\n"],
])("a variable of talconfig.yaml is private if the ignored %s sets it", (file, text) => {
  expect(valuesWith({ [file]: text })).toEqual(["203.0.113.77"]);
});

test.each([
  ["HOME_IP=abc#defgh\n", "abc#defgh"],
  ['HOME_IP="ab\\"cdefgh"\n', 'ab"cdefgh'],
  ["export\tHOME_IP=203.0.113.77\n", "203.0.113.77"],
  ["export OTHER=1 HOME_IP=203.0.113.77;\n", "203.0.113.77"],
  ["HOME_IP: 203.0.113.77\n", "203.0.113.77"],
  ["if a; then\n  HOME_IP=203.0.113.77\nelse\n  HOME_IP=203.0.113.78\nfi\n", "203.0.113.77"],
  ["DOMAIN=private.example\nSANS=k8s.$DOMAIN\n", "private.example"],
])("the ignored file %j makes %s private", (text, value) => {
  expect(valuesWith({ ".envrc": text })).toContain(value);
});

test("each item of a list is private", () => {
  expect(valuesWith({ ".env": "SANS=a.example, b.example" })).toContain("b.example");
});

test("a variable of the shell is private, unless git has its value", () => {
  vi.stubEnv("HOME_IP", "203.0.113.77");
  expect(valuesWith({})).toEqual(["203.0.113.77"]);
  expect(valuesWith({ "mise.toml": '[env]\nHOME_IP = "203.0.113.77"\n' })).toEqual([]);
});
