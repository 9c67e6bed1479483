import { join } from "node:path";
import { expect, test } from "vitest";
import { stringify } from "yaml";
import { readKubeconfigFile, readTalosconfigFile } from "../../../lib/clients/client-configs.ts";
import { createCa, pemOf } from "../../support/certificates.ts";
import { project } from "../../support/project.ts";

const ca = pemOf(await createCa("CN=ca"));

function read(user: object) {
  const kubeconfig = stringify({
    "current-context": "b",
    contexts: ["a", "b"].map((name) => ({ name, context: { cluster: name, user: name } })),
    clusters: [{ name: "a" }, { name: "b", cluster: { "certificate-authority": "ca.crt" } }],
    users: [
      { name: "a", user: { token: "of-another-cluster" } },
      { name: "b", user },
    ],
  });
  return readKubeconfigFile(join(project({ kubeconfig, "ca.crt": ca }), "kubeconfig"));
}

test("a kubeconfig gives the token and the CA of its current context", () => {
  expect(read({ token: "of-a-monitor" })).toMatchObject({ ca: btoa(ca), token: "of-a-monitor" });
});

test.each([
  [{ exec: { command: "login" } }, "no login plugin"],
  [{ "client-certificate-data": "!", "client-key-data": "!" }, "damaged"],
])("the user %j is refused", (user, message) => {
  expect(() => read(user)).toThrow(message);
});

test.each([
  ["", readKubeconfigFile, "no current context"],
  ["current-context: gone", readKubeconfigFile, "no context with the name gone"],
  ["current-context: a", readTalosconfigFile, "not a talosconfig"],
])("the file %j is refused with its cause", (config, readFile, message) => {
  expect(() => readFile(join(project({ config }), "config"))).toThrow(message);
});

test.each(["on", "1.30", "010", "true"])("a talosconfig's context may be called %s", (name) => {
  const entry = (key: string) => `{ ca: ${btoa(ca)}, crt: crt, key: ${key} }`;
  const config = `context: ${name}\ncontexts: { "1.3": ${entry("other")}, "${name}": ${entry("own")} }`;
  expect(readTalosconfigFile(join(project({ config }), "config")).key).toBe("own");
});
