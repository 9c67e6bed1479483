import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { describe, expect, test } from "vitest";
import { parse } from "yaml";
import { assignMachines, type MachineSpec, withArchitectures } from "../../../lab/hardware.ts";
import { deriveStack } from "../../../lab/stack.ts";
import { parseCluster } from "../../../lib/config/cluster.ts";
import { defaultSettings, project } from "../../support/project.ts";
import { labFolder } from "./fixtures.ts";

function derive(settings: object, set: Record<string, string> = {}, folder = labFolder()) {
  const lab = {
    stack: "home",
    set,
    factory: "127.0.0.1:20000",
    tools: "",
    build: [],
    standIns: false,
    machines: [],
  };
  return deriveStack(folder, lab, { ...defaultSettings, ...settings });
}

// c1 is at 10.0.0.11, w1 at 10.0.0.21, and the endpoint at 10.0.0.8.
const [c1, w1] = defaultSettings.nodes;
const c2 = { ...c1, hostname: "c2", address: "10.0.0.12" };

describe("the lab's stack file", () => {
  test("moves addresses to loopback and applies overrides", () => {
    expect(derive({}, { maxUnavailableWorkers: "2" })).toMatchObject({
      replacedEndpoint: undefined,
      cluster: {
        endpoint: "https://127.0.0.8:6443",
        imageFactoryUrl: "http://127.0.0.1:20000",
        nodes: [{ address: "127.0.0.11" }, { address: "127.0.0.21" }],
        maxUnavailableWorkers: 2,
        patches: "patches",
      },
    });
  });

  test("declares the platform that the simulated machines report", () => {
    const { cluster } = derive({ platform: "hcloud", nodes: [{ ...c1, platform: "nocloud" }] });
    expect({ ...cluster, ...cluster.nodes[0] }.platform).toBe("metal");
  });

  test("does not compare a config with hardware that the lab has invented", () => {
    const { cluster } = derive({ allow: ["quorum/two-nodes"] });
    expect(cluster.allow).toEqual(
      expect.arrayContaining([
        "quorum/two-nodes",
        "check/install-link/c1",
        "check/unmatched-subnets/w1/kubelet",
      ]),
    );
  });

  test("pins no real machine", () => {
    const { text } = derive({ nodes: [{ ...c1, pin: { serial: "GEAN31500A1B" } }] });
    expect(text).not.toContain("GEAN31500A1B");
  });

  test("names no IPv6 or DHCP address of a real machine", () => {
    const nodes = [{ ...c1, address: "fd00::11", maintenanceAddress: "10.0.0.99" }];
    const { cluster, text } = derive({ nodes });
    expect(cluster.nodes[0]?.address).toMatch(/^127\./);
    expect(text).not.toMatch(/fd00|10\.0\.0/);
  });

  test.each(["https://api.home.example:443", "https://[fd00::8]:6443", "https://127.example:6443"])(
    "replaces the endpoint %s with the first control plane node",
    (endpoint) => {
      expect(derive({ endpoint, nodes: [w1, c1, c2] })).toMatchObject({
        replacedEndpoint: endpoint,
        cluster: { endpoint: "https://127.0.0.11:6443" },
      });
    },
  );

  test("keeps its endpoint and Pulumi's salt when the nodes are reordered", () => {
    const folder = labFolder();
    const endpoint = "https://api.home.example:6443";
    const { text } = derive({ endpoint, nodes: [c1, c2] }, {}, folder);
    writeFileSync(join(folder, "Pulumi.home.yaml"), `encryptionsalt: v1:salt\n${text}`);
    expect(parse(derive({ endpoint, nodes: [c2, c1] }, {}, folder).text)).toMatchObject({
      encryptionsalt: "v1:salt",
      config: { "phoebe:endpoint": "https://127.0.0.11:6443" },
    });
  });

  test.each([
    ["chartMirror", "https://charts.example", "must be a loopback address"],
    ["imageFactoryUrl", "https://127.example", "must be a loopback address"],
    ["drainTimeout", "{ secure: v1:abc }", "is encrypted"],
    ["nodez", "1", "did you mean"],
  ])("refuses %s=%s", (key, value, message) => {
    expect(() => derive({}, { [key]: value })).toThrow(message);
  });
});

describe("the lab's machines", () => {
  /** Assigns machines to c1 and w1 of the stack `home`, and then to `nodes` of `stack`. */
  function redeclare(stack: string, nodes: unknown[]): MachineSpec[] {
    const machines: MachineSpec[] = [];
    assignMachines({ stack: "home", machines }, parseCluster(defaultSettings), { w1: "nuc" });
    assignMachines(
      { stack, machines },
      parseCluster({ ...defaultSettings, talosContract: "v1.14", nodes }),
      {},
    );
    return machines;
  }

  test("are arm64 if their schematic has an overlay", () => {
    const root = project({ "pi.yaml": "overlay: { image: sbc, name: rpi_generic }" });
    const nodes = [c1, { ...defaultSettings.nodes[1], schematic: "pi.yaml" }];
    const cluster = withArchitectures(root, parseCluster({ ...defaultSettings, nodes }));
    expect(cluster.nodes.map(({ arch }) => arch)).toEqual(["amd64", "arm64"]);
  });

  test("keep running when their node is renamed or no longer declared", () => {
    expect(redeclare("home", [{ ...c1, hostname: "renamed" }])).toMatchObject([
      { name: "c1", off: false },
      { name: "w1", off: false, hardware: "nuc" },
    ]);
  });

  test("follow their node to a new address", () => {
    expect(redeclare("home", [{ ...c1, address: c2.address }])).toMatchObject([
      { name: "c1", address: c2.address },
      { name: "w1" },
    ]);
  });

  test.each(["before", "after"])(
    "stay with a renamed node whose old name goes to a new node, listed %s it",
    (order) => {
      const renamed = { ...c1, hostname: "renamed" };
      const added = { ...c2, hostname: "c1" };
      const nodes = order === "before" ? [added, renamed] : [renamed, added];
      expect(redeclare("home", nodes)).toMatchObject([
        { name: "c1", address: renamed.address },
        { name: "w1" },
        { name: `c1-${added.address}`, address: added.address },
      ]);
    },
  );

  test("are powered off if another stack runs and does not declare them", () => {
    expect(redeclare("other", [c1]).map(({ off }) => off)).toEqual([false, true]);
  });

  test("have the disk that an expression selects", () => {
    const installDisk = `disk.serial == 'S1' && disk.model == "M 2"`;
    expect(redeclare("home", [{ ...c1, installDisk }])[0]?.disk).toEqual({
      serial: "S1",
      model: "M 2",
    });
  });
});
