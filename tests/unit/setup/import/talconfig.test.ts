import { expect, test } from "vitest";
import { readTalconfig } from "../../../../lib/setup/import/talconfig.ts";

const path = "talos/talconfig.yaml.j2";
const read = (text: string) => readTalconfig([path], new Map([[path, text]]));

test("takes plain values from a template, and evaluates nothing", () => {
  const { addresses, patches } = read(`
{% set last = 2 %}
nodes:
  - { hostname: C1.example.org, ipAddress: 192.0.2.1, patches: ["@{{ ENV.DIR }}/a.yaml"] }
  - { hostname: c2, ipAddress: 192.0.2.{{ last }} }
  - { hostname: c3, ipAddress: "\${ADDRESS}" }
worker: { patches: ["machine: {}"] }`);
  expect([...addresses]).toEqual([["c1", "192.0.2.1"]]);
  expect(patches).toMatchObject([
    { folder: "worker", text: "machine: {}" },
    { folder: "nodes/c1", source: "talos/a.yaml" },
  ]);
});

test("a template that is not YAML says nothing", () => {
  expect(read("nodes: [")).toEqual({ addresses: new Map(), schematics: [], patches: [] });
});

test("takes the addresses from a topf.yaml", () => {
  const text = `
nodes:
  - { host: C1.example.org, ip: 192.0.2.1, endpoint: 198.51.100.1 }
  - { host: 02, endpoint: 192.0.2.2 }
  - { host: c3, endpoint: c3.example.org }`;
  const { addresses } = readTalconfig(["topf.yaml"], new Map([["topf.yaml", text]]));
  expect(Object.fromEntries(addresses)).toEqual({ c1: "192.0.2.1", "02": "192.0.2.2" });
});
