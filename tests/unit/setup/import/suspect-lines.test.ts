/** What a plan would hide does not go into git, unless git has it already. */
import { expect, test } from "vitest";
import { documentsIn } from "../../../../lib/machine-config/parse.ts";
import { SecretExtractor } from "../../../../lib/setup/import/secrets.ts";

const secret = "Zq81mLx04TbEXAMPLEw7Kd";
const uuid = "5f0c1e2a-7b3d-4c9e-8a61-0d2f4b6c8e10";
const file = (content: string) => ({ machine: { files: [{ path: "/var/a", content }] } });
const service = (entry: string) => ({ kind: "ExtensionServiceConfig", environment: [entry] });
const manifest = (value: string) => ({
  cluster: { inlineManifests: [{ contents: `kind: ConfigMap\ndata:\n  key: ${value}\n` }] },
});

function patchOf(document: object, readable: string[] = []): string {
  const extractor = new SecretExtractor("home", [], new Map(), new Map(), readable);
  const extracted = extractor.extract(documentsIn(JSON.stringify(document)), new Map());
  return JSON.stringify([...extracted.values()]);
}

test.each([
  ["a UPS login", file("MONITOR ups@192.0.2.5 1 monuser hunter secondary\n"), "hunter"],
  ["a key file", file(`${secret}\n`), secret],
  ["a CHAP login", file(`node.session.auth.chap = ${secret}\n`), secret],
  ["a monitoring URL", file(`wget -q https://ping.example/${uuid}\n`), uuid],
  ["a service's webhook", service(`URL=https://hooks.example/T01/${secret}`), secret],
  ["a service's key", service("KEY=hunter"), "hunter"],
  ["a variable of the machine", { machine: { env: { LICENSE: secret } } }, secret],
  ["a URL with a query", { cluster: { extraManifests: ["https://a.example?t=hunter"] } }, "hunter"],
  ["a webhook in a manifest", manifest(`https://hooks.example/${uuid}`), uuid],
])("%s stays out of git, unless git has it", (_, document, value) => {
  expect(patchOf(document)).not.toContain(value);
  expect(patchOf(document, [JSON.stringify(document)])).toContain(value);
});

test.each([
  file('[plugins."io.containerd.cri.v1.images"]\n  discard_unpacked_layers = false\n'),
  file("[ NFSMount_Global_Options ]\nnfsvers=4.2\nhard=True\n"),
  service("TS_ROUTES=10.96.0.0/12"),
  { machine: { env: { no_proxy: "localhost,.example" } } },
  manifest("node-role.kubernetes.io/control-plane"),
])("%j stays readable", (document) => {
  expect(patchOf(document)).not.toContain("op://");
});
