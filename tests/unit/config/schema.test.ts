/** `defaultSettings` has Talos v1.14.1, the control plane node c1 and the worker w1 (10.0.0.21). */

import { readFileSync } from "node:fs";
import { describe, expect, test } from "vitest";
import { z } from "zod";
import { fluxFileSchema, releaseSchema } from "../../../lib/config/apps/schemas.ts";
import { clusterWarnings, parseCluster } from "../../../lib/config/cluster.ts";
import { decodeSetting, stackFileSchema } from "../../../lib/config/schema.ts";
import { defaultSettings } from "../../support/project.ts";

const [c1, w1] = defaultSettings.nodes as [
  (typeof defaultSettings.nodes)[0],
  (typeof defaultSettings.nodes)[0],
];

describe("validation names the key and the fix for", () => {
  test.each<[string, object, string]>([
    ["a misspelled key", { endpiont: "x" }, "endpiont: is not a known key; did you mean endpoint?"],
    [
      "a misspelled node key",
      { nodes: [{ ...c1, adress: "x" }, w1] },
      "nodes[0].adress: is not a known key; did you mean address?",
    ],
    [
      "a missing key",
      { endpoint: undefined },
      "endpoint: is missing: expected https://<host>:<port>",
    ],
    [
      "a malformed address",
      { nodes: [{ ...c1, address: "10.0.0" }, w1] },
      'nodes[0].address: "10.0.0": expected an IP address',
    ],
    [
      "a partition",
      { nodes: [{ ...c1, installDisk: "/dev/sda1" }, w1] },
      "expected a whole disk; this is a partition",
    ],
    ["a duplicate address", { nodes: [c1, { ...w1, address: c1.address }] }, "nodes[1].address: "],
    [
      "two spellings of one IPv6 address",
      {
        nodes: [
          { ...c1, address: "fd00::1" },
          { ...w1, address: "FD00:0::01" },
        ],
      },
      "is already used by nodes[0]",
    ],
    [
      "an IPv6 worker as endpoint",
      { endpoint: "https://[FD00:0::2]:6443", nodes: [c1, { ...w1, address: "fd00::2" }] },
      "is the address of the worker w1",
    ],
    ["an IPv6 endpoint without brackets", { endpoint: "https://fd00::8:6443" }, "[fd00::8]:6443"],
    [
      "another node's address as maintenanceAddress",
      { nodes: [c1, { ...w1, maintenanceAddress: c1.address }] },
      "is already an address of c1",
    ],
    ["no control plane", { nodes: [w1] }, "no node has the role controlplane"],
    [
      "a worker as endpoint",
      { endpoint: "https://10.0.0.21:6443" },
      "is the address of the worker w1",
    ],
    [
      "incompatible versions",
      { kubernetesVersion: "v1.38.0" },
      "Talos 1.14 supports Kubernetes 1.32 to 1.37",
    ],
    [
      "a contract newer than Talos",
      { talosContract: "v1.15" },
      "is newer than talosVersion v1.14.1",
    ],
    ["a path outside the project", { patches: "../patches" }, "expected a path inside the project"],
  ])("%s", (_, change, message) => {
    expect(() => parseCluster({ ...defaultSettings, ...change })).toThrow(message);
  });

  test("several problems at once", () => {
    expect(() =>
      parseCluster({
        ...defaultSettings,
        endpoint: "x",
        maxUnavailableWorkers: 0,
        secureBoot: "no",
      }),
    ).toThrow(/3 problems/);
  });
});

test("settings that Pulumi passes as JSON are decoded", () => {
  expect(decodeSetting("maxUnavailableWorkers", "2")).toBe(2);
  expect(decodeSetting("secureBoot", "true")).toBe(true);
  expect(decodeSetting("nodes", JSON.stringify(defaultSettings.nodes))).toEqual(
    defaultSettings.nodes,
  );
  expect(decodeSetting("clusterName", "123")).toBe("123");
});

test("an even number of control plane nodes causes a warning", () => {
  const two = parseCluster({
    ...defaultSettings,
    nodes: [c1, { ...c1, hostname: "c2", address: "10.0.0.12" }, w1],
  });
  expect(clusterWarnings(two)[0]?.detail).toContain("tolerate no more failures than 1");
  expect(clusterWarnings(parseCluster(defaultSettings))).toEqual([]);
});

test("the committed JSON Schemas are up to date: npm run generate:schema", () => {
  expect(JSON.parse(readFileSync("schemas/phoebe.schema.json", "utf8"))).toEqual(
    JSON.parse(JSON.stringify(stackFileSchema("phoebe"))),
  );
  for (const [name, schema] of Object.entries({ release: releaseSchema, flux: fluxFileSchema })) {
    expect(JSON.parse(readFileSync(`schemas/${name}.schema.json`, "utf8"))).toMatchObject(
      z.toJSONSchema(schema, { io: "input", target: "draft-7" }),
    );
  }
});

test.each([
  ["defaults to true without workers", [c1], undefined, true],
  ["defaults to false with workers", [c1, w1], undefined, false],
  ["can be false without workers", [c1], false, false],
])("allowSchedulingOnControlPlanes %s", (_, nodes, allowSchedulingOnControlPlanes, expected) => {
  const cluster = parseCluster({ ...defaultSettings, nodes, allowSchedulingOnControlPlanes });
  expect(cluster.allowSchedulingOnControlPlanes).toBe(expected);
});

test.each([
  ["allowSchedulingOnControlPlanes", true, true],
  ["allowSchedulingOnControlPlanes", "true", true],
  ["secureBoot", "false", true],
  ["secureBoot", "yes", false],
  ["nodeTimeout", "60", true],
  ["nodeTimeout", "1m", false],
  ["nodeTimeout", 0, false],
])("the editor's schema takes %s: %j as valid: %s", (key, value, isValid) => {
  const { config } = JSON.parse(readFileSync("schemas/phoebe.schema.json", "utf8")).properties;
  const schema = z.fromJSONSchema(config.properties[`phoebe:${key}`]);
  expect(schema.safeParse(value).success).toBe(isValid);
});
