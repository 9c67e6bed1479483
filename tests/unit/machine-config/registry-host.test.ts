import { expect, test } from "vitest";
import { firstHopTo } from "../../../lib/machine-config/registry-host.ts";

const legacy = (name: string) =>
  `machine: { registries: { mirrors: { "${name}": { endpoints: ["http://cache:5000/v2"] } } } }`;
const document = (name: string, host: string) =>
  `{ kind: RegistryMirrorConfig, name: "${name}", endpoints: [{ url: "https://${host}" }] }`;

test.each([
  [[legacy("other.example")], "registry.example"],
  [[legacy("registry.example")], "cache:5000"],
  [[legacy("*")], "cache:5000"],
  [[document("*", "any"), document("registry.example", "own")], "own"],
  [
    [document("*", "any"), 'machine: { env: { https_proxy: "http://a:b@proxy:3128" } }'],
    "proxy:3128",
  ],
  [['{ kind: EnvironmentConfig, variables: { HTTPS_PROXY: "http://proxy" } }'], "proxy"],
  [['machine: { env: { https_proxy: "proxy:3128" } }'], undefined],
  [[document("*", "localhost:5000")], "registry.example"],
  [[document("*", '127.0.0.1" }, { url: "https://second')], "second"],
  [[document("*", "localhost").replace("endpoints", "skipFallback: true, endpoints")], undefined],
  [[document("*", "any"), 'machine: { env: { https_proxy: "http://[::1]:3128" } }'], "any"],
])("a node with %j pulls from %s", (documents, host) => {
  expect(firstHopTo("registry.example", documents.join("\n---\n"))?.host).toBe(host);
});
