/** What a user's program gets from `loadStack` and `TalosCluster`. */
import * as pulumi from "@pulumi/pulumi";
import { beforeEach, describe, expect, test, vi } from "vitest";
import { describeNodes, schematicSubmitter } from "../../../components/cluster-node.ts";
import { loadStack, TalosCluster } from "../../../components/index.ts";
import { awaitOutput } from "../../../components/program/await-output.ts";
import { readConfirmedPreviews } from "../../../components/program/binding.ts";
import { isMocked } from "../../../components/program/mocks.ts";
import { parseCluster } from "../../../lib/config/cluster.ts";
import { diskImageUrl } from "../../../lib/config/machines/boot-images.ts";
import { parseSchematic } from "../../../lib/config/machines/schematic.ts";
import { defaultSettings } from "../../support/project.ts";
import {
  awaitRegistrations,
  recordRegistrations,
  registrations,
  waitsFor,
} from "./registrations.ts";

vi.mock("../../../components/program/mocks.ts", { spy: true });
vi.mock("../../../components/program/binding.ts");
vi.mock("../../../components/program/planner.ts");

/** The ID that Image Factory documents for the schematic without customizations. */
const id = "376567988ad370138ad8b2698212367b8edcb69b5fd68c80be1f2ec7d603b4ba";
const settings = { ...defaultSettings, schematic: undefined };

class Machine extends pulumi.CustomResource {}

async function mockRun({ stack = "test", preview = false } = {}): Promise<void> {
  const newResource = ({ inputs }: pulumi.runtime.MockResourceArgs) => ({
    id: preview ? undefined : id,
    state: inputs,
  });
  await pulumi.runtime.setMocks({ newResource, call: () => ({}) }, "phoebe", stack, preview);
  recordRegistrations();
  registrations.clear();
}

function configure(values: object): void {
  const entries = Object.entries(values)
    .filter(([, value]) => value !== undefined)
    .map(([key, value]) => [
      `phoebe:${key}`,
      typeof value === "string" ? value : JSON.stringify(value),
    ]);
  pulumi.runtime.setAllConfig(Object.fromEntries(entries));
}

beforeEach(async () => {
  await mockRun();
  configure(settings);
});

describe("a node's images", () => {
  async function firstNode(stack: object, entry: object = {}) {
    configure({ ...settings, ...stack, nodes: [{ ...settings.nodes[0], ...entry }] });
    return (await loadStack()).nodes[0] ?? expect.unreachable();
  }
  async function imagesOf(stack: object, entry?: object) {
    const { isoUrl, diskImageUrl, installerImage } = await firstNode(stack, entry);
    return awaitOutput(pulumi.all([isoUrl, diskImageUrl, installerImage]));
  }

  test("are the official factory's for bare metal by default", async () => {
    expect(await firstNode({})).toMatchObject({ talosVersion: "v1.14.1", schematicId: id });
    expect(await imagesOf({})).toEqual([
      `https://factory.talos.dev/image/${id}/v1.14.1/metal-amd64.iso`,
      `https://factory.talos.dev/image/${id}/v1.14.1/metal-amd64.raw.zst`,
      `factory.talos.dev/metal-installer/${id}:v1.14.1`,
    ]);
  });

  test("follow the stack's factory, and the node's entry before the stack", async () => {
    const stack = { imageFactoryUrl: "http://images.example:8080", platform: "aws" };
    const entry = { arch: "arm64", platform: "nocloud", secureBoot: true, talosVersion: "v1.14.2" };
    expect(await imagesOf(stack, entry)).toEqual([
      `http://images.example:8080/image/${id}/v1.14.2/nocloud-arm64-secureboot.iso`,
      `http://images.example:8080/image/${id}/v1.14.2/nocloud-arm64-secureboot.raw.xz`,
      `images.example:8080/nocloud-installer-secureboot/${id}:v1.14.2`,
    ]);
  });

  test("are for an arm64 single-board computer if the schematic has an overlay", () => {
    const schematic = parseSchematic("pi.yaml", "overlay: { image: sbc, name: rpi_generic }");
    const node = { ...parseCluster(settings), hostname: "pi", schematic };
    expect(diskImageUrl(node)).toMatch(/\/metal-arm64\.raw\.xz$/);
  });

  test("lack a disk image on some platforms, which fails only when it is read", async () => {
    const node = await firstNode({ platform: "vultr" });
    expect(await awaitOutput(node.isoUrl)).toMatch(/\/vultr-amd64\.iso$/);
    expect(() => node.diskImageUrl).toThrow(
      "c1: phoebe knows no disk image for the platform vultr",
    );
  });

  const realNodes = () =>
    describeNodes(parseCluster(settings), schematicSubmitter("https://images.example", []));

  test.each([false, true])("are used after one submission (preview: %s)", async (preview) => {
    await mockRun({ preview });
    for (const { hostname, isoUrl } of realNodes())
      new Machine("test:index:Machine", hostname, { isoUrl });
    await awaitRegistrations();

    for (const hostname of ["c1", "w1"]) {
      expect(waitsFor(hostname, `boot-${id.slice(0, 12)}`)).toBe(true);
      expect(registrations.get(hostname)?.inputs).toContain("metal-amd64.iso");
    }
  });

  test("add no resource to a program that does not read them", async () => {
    JSON.stringify(realNodes());
    await awaitRegistrations();
    expect([...registrations.keys()]).toEqual([]);
  });
});

test("a second cluster is refused, until the mocks are set again", async () => {
  const stack = await loadStack();
  new TalosCluster("first", { stack });
  for (const name of ["first", "second"])
    expect(() => new TalosCluster(name, { stack })).toThrow(
      `Cannot create the TalosCluster "${name}": this stack already has "first"`,
    );
  await awaitRegistrations();

  await mockRun();
  expect(() => new TalosCluster("second", { stack })).not.toThrow();
  await awaitRegistrations();
});

test("a copy of the stack is refused, and the stack itself cannot be edited", async () => {
  const stack = await loadStack();
  const nodes = stack.nodes.map((node) => ({ ...node, hostname: "other" }));
  expect(() => new TalosCluster("c", { stack: { ...stack, nodes } })).toThrow("no copy of it");
  for (const part of [stack, stack.nodes, stack.nodes[0]]) expect(Object.isFrozen(part)).toBe(true);
});

describe("with from-program", () => {
  const endpoint = "https://203.0.113.8:6443";
  const c1 = () => ({ resource: new Machine("test:index:Machine", "c1"), address: "203.0.113.1" });
  beforeEach(() => {
    const nodes = [{ ...settings.nodes[0], address: "from-program" }];
    configure({ ...settings, nodes, endpoint: "from-program" });
  });

  test("the stack shows no placeholder", async () => {
    const stack = await loadStack();
    expect(() => stack.endpoint).toThrow("The endpoint is from-program");
    expect(() => stack.nodes[0]?.address).toThrow("The address of c1 is from-program");
    expect(JSON.stringify(stack)).not.toMatch(/endpoint|address/);
  });

  test("the cluster waits for its machines, and has the program's endpoint", async () => {
    const args = { stack: await loadStack(), machines: { c1: c1() }, endpoint };
    expect(await awaitOutput(new TalosCluster("home", args).kubeconfig)).toContain(endpoint);
    await awaitRegistrations();
    expect(waitsFor("home (component)", "c1")).toBe(true);
  });

  test.each([
    ["c1 has address: from-program, but machines has none", () => ({ endpoint })],
    ["the argument endpoint is missing", () => ({ machines: { c1: c1() } })],
    ["phoebe:nodes has no such hostname", () => ({ endpoint, machines: { cl: c1() } })],
  ])("arguments are refused if %s", async (problem, args) => {
    const stack = await loadStack();
    expect(() => new TalosCluster("home", { stack, ...args() })).toThrow(problem);
    await awaitRegistrations();
  });
});

test("a real run loads its stack once, so that the preview binds every caller", async () => {
  vi.mocked(isMocked).mockReturnValueOnce(false).mockReturnValueOnce(false);
  expect(await loadStack()).toBe(await loadStack());
  expect(readConfirmedPreviews).toHaveBeenCalledTimes(1);
});

test("under mocks, the test's settings override the stack file's", async () => {
  await mockRun({ stack: "lab" });
  configure({ clusterName: "renamed" });
  const { clusterName, nodes } = await loadStack();
  expect(clusterName).toBe("renamed");
  expect(nodes).not.toEqual([]);
});

test("under mocks, a stack without a file or settings is an error", async () => {
  configure({});
  await expect(loadStack()).rejects.toThrow("Pulumi.test.yaml does not exist");
});
