/** Edits of a program whose machines Pulumi's state already has. */
import * as pulumi from "@pulumi/pulumi";
import { beforeEach, describe, expect, test, vi } from "vitest";
import type { ProgramArgs } from "../../../../components/machines.ts";
import { readLastMachines, StackMachines } from "../../../../components/program/stack-machines.ts";
import { readOwnState } from "../../../../components/program/state.ts";
import { parsePulumiOptions, readPulumiOptions } from "../../../../lib/clients/pulumi-process.ts";
import { parseCluster } from "../../../../lib/config/cluster.ts";
import { machinesRecord } from "../../../../lib/config/from-program.ts";
import type { OpenedStack } from "../../../../lib/config/load.ts";
import type { Settings } from "../../../../lib/config/settings.ts";
import { findNeeded } from "../../../../lib/operations/machine-release.ts";
import { defaultSettings } from "../../../support/project.ts";
import {
  awaitRegistrations,
  recordRegistrations,
  registrationOf,
  registrations,
} from "../registrations.ts";

vi.mock("../../../../components/program/state.ts");
vi.mock("../../../../lib/clients/pulumi-process.ts", { spy: true });
vi.mock("../../../../lib/operations/machine-release.ts", { spy: true });
vi.mock("../../../../lib/operations/plan-stack.ts");

const type = "cloud:index:Server";
const urnOf = (hostname: string) =>
  `urn:pulumi:home::infra::pulumi:pulumi:Stack$${type}::${hostname}-vm`;

/** Its ID is `id`, as if Pulumi had found that in the state, or else its name. */
class Server extends pulumi.CustomResource {
  constructor(name: string, opts: pulumi.CustomResourceOptions = {}, id = name) {
    super(type, name, { givenId: id }, { protect: true, ...opts });
  }
}

const [first, second] = ["203.0.113.1", "203.0.113.2"];
const awaited = {
  ...defaultSettings,
  nodes: defaultSettings.nodes.map((node) => ({ ...node, address: "from-program" })),
};

function record(addresses: Record<string, string | undefined>, protect = true): void {
  const machines = Object.entries(addresses).map(([hostname, address]) => ({
    hostname,
    urn: urnOf(hostname),
    ...(address && { address }),
  }));
  const resources = [
    { urn: "record", type: machinesRecord.type, inputs: { format: 1, machines } },
    ...machines.map(({ hostname, urn }) => ({ urn, type, id: `${hostname}-vm`, protect })),
  ];
  vi.mocked(readOwnState).mockResolvedValue({ stack: "home", resources });
}

async function guard(settings: Settings): Promise<StackMachines> {
  const stack = parseCluster(settings) as unknown as OpenedStack;
  return StackMachines.guard(settings, stack, await readLastMachines(settings));
}

async function pass(settings: Settings, create: () => ProgramArgs) {
  const machines = await guard(settings);
  const args = create();
  machines.assertProtected(args);
  return machines.settle(args);
}

const setCommand = (args: string) =>
  vi.mocked(readPulumiOptions).mockReturnValue(parsePulumiOptions(args.split(" ")));

beforeEach(async () => {
  setCommand("up");
  const newResource = ({ inputs }: pulumi.runtime.MockResourceArgs) => ({
    id: inputs.givenId,
    state: inputs,
  });
  await pulumi.runtime.setMocks({ newResource, call: () => ({}) }, "infra", "home", false);
  recordRegistrations();
  registrations.clear();
  // Each test needs a root stack without the transformations of the others.
  new pulumi.runtime.Stack(async () => ({}));
  vi.mocked(readOwnState).mockResolvedValue({ stack: "home", resources: [] });
  vi.mocked(findNeeded).mockImplementation(async (_, exposed) =>
    exposed.map((machine) => ({ ...machine, membership: "member" })),
  );
  return awaitRegistrations;
});

describe("two nodes with the same address", () => {
  test("are refused before they are recorded", async () => {
    const passed = pass(awaited, () => ({
      machines: {
        c1: { resource: new Server("c1-vm"), address: first },
        w1: { resource: new Server("w1-vm"), address: first },
      },
    }));
    await expect(passed).rejects.toThrow(/the program passes.*\n.*is already used/);
    await awaitRegistrations();
    expect(registrations.has("machines (component)")).toBe(false);
  });

  test("in the record do not keep the stack from loading", async () => {
    record({ c1: first, w1: first });
    const { known, values } = await readLastMachines(awaited);
    expect([known.length, values.addresses.size]).toEqual([2, 0]);
  });
});

describe("one resource for two nodes", () => {
  const share = (opts: pulumi.CustomResourceOptions) =>
    pass(awaited, () => {
      const resource = new Server("both", opts);
      return { machines: { c1: { resource, address: first }, w1: { resource, address: second } } };
    });

  test("is refused", () => expect(share({})).rejects.toThrow("same resource for c1 and w1"));

  test("is accepted if the stack only reads it", async () => {
    expect((await share({ id: "42" })).addresses.size).toBe(2);
  });
});

describe("a resource with a new name", () => {
  const rename = (opts: pulumi.CustomResourceOptions, id?: string) => {
    record({ c1: undefined });
    return pass(defaultSettings, () => ({
      machines: { c1: { resource: new Server("new", opts, id) } },
    }));
  };

  test("is the same machine if its alias has kept its ID", async () => {
    await rename({ aliases: [{ name: "c1-vm" }] }, "c1-vm");
    expect(registrationOf("machines (component)").inputs).toContain("::new");
  });

  test("is another machine if its alias is an unrelated one", async () => {
    const renamed = rename({ aliases: [{ type: "cloud:legacy:Server" }] });
    await expect(renamed).rejects.toThrow("no longer passes its machine");
  });

  test("does not take the place of the old one by having its ID, as after an import", async () => {
    await expect(rename({}, "c1-vm")).rejects.toThrow("no longer passes its machine");
  });

  const parent = () =>
    new pulumi.ComponentResource("my:index:Vm", "new", {}, { aliases: [{ name: "c1" }] });

  test.each([
    ["its name", () => ({ aliases: [{ name: "c1-vm" }] })],
    ["its URN", () => ({ aliases: [urnOf("c1")] })],
    ["its parent's name", () => ({ parent: parent() })],
  ])("and an alias for %s never reaches Pulumi's engine unprotected", async (_, options) => {
    record({ c1: undefined });
    await guard(defaultSettings);
    expect(() => new Server("new-vm", { ...options(), protect: false })).toThrow("protect: true");
    expect(() => new Server("other", { protect: false })).not.toThrow();
  });
});

test("a machine that the program stops passing stays recorded while its node is declared", async () => {
  record({ w1: undefined });
  await pass(defaultSettings, () => ({}));
  expect(registrationOf("machines (component)").inputs).toContain(urnOf("w1"));
});

describe("an unprotected machine", () => {
  test("is looked for at its address in the stack file", async () => {
    record({ w1: undefined }, false);
    await expect(guard(defaultSettings)).rejects.toThrow("w1 is still in the cluster");
    expect(vi.mocked(findNeeded).mock.lastCall?.[1]).toMatchObject([{ address: "10.0.0.21" }]);
  });

  test("that has never answered has a way out", async () => {
    record({ c1: first }, false);
    vi.mocked(findNeeded).mockImplementation(async (_, exposed) =>
      exposed.map((machine) => ({ ...machine, membership: "unknown" })),
    );
    await expect(guard(awaited)).rejects.toThrow("pulumi refresh --stack home --target 'urn:");
  });
});

const passC1 = (opts?: pulumi.CustomResourceOptions) =>
  pass(defaultSettings, () => ({ machines: { c1: { resource: new Server("c1-vm", opts) } } }));

describe("--ignore-protect", () => {
  test.each(["up", "preview"])("stops pulumi %s before it has any machine", async (command) => {
    setCommand(`${command} --ignore-protect`);
    record({ c1: undefined });
    await expect(guard(defaultSettings)).rejects.toThrow("With --ignore-protect");
  });

  test("is refused for a machine that no run has recorded", async () => {
    setCommand("up --ignore-protect");
    await expect(passC1()).rejects.toThrow("With --ignore-protect");
  });

  test("is accepted without machines, and with those that the stack only reads", async () => {
    setCommand("up --ignore-protect");
    await expect(pass(defaultSettings, () => ({}))).resolves.toBeDefined();
    await expect(passC1({ id: "42" })).resolves.toBeDefined();
  });

  test("is accepted by pulumi destroy", async () => {
    setCommand("destroy --run-program --ignore-protect");
    record({ c1: undefined });
    await expect(passC1()).resolves.toBeDefined();
  });
});

describe("a protected machine with the ID 100", () => {
  function store(fields: object = {}, isRecorded = true): void {
    const urn = urnOf("c1");
    const inputs = { format: 1, machines: isRecorded ? [{ hostname: "c1", urn }] : [] };
    const resources = [
      { urn: "record", type: machinesRecord.type, inputs },
      { urn, type, id: "100", protect: true, ...fields },
    ];
    vi.mocked(readOwnState).mockResolvedValue({ stack: "home", resources });
  }

  test.each<[string, object, pulumi.CustomResourceOptions, string]>([
    ["is imported by another ID", {}, { import: "pve/100" }, "import of the machine of c1"],
    ["is imported in another format", { importID: "pve/100" }, { import: "100" }, "not pve/100"],
    ["is read by another ID", {}, { id: "101" }, "may not be 100"],
    ["is read by an Output", {}, { id: pulumi.output("101") }, "may not be 100"],
  ])("never reaches Pulumi's engine if it %s", async (_, fields, opts, message) => {
    store(fields);
    await guard(defaultSettings);
    expect(() => new Server("c1-vm", opts)).toThrow(message);
    expect(() => new Server("renamed", { ...opts, aliases: [{ name: "c1-vm" }] })).toThrow(message);
    await awaitRegistrations();
    expect(registrations.has("c1-vm")).toBe(false);
  });

  test("is refused with another import ID, even if no run has recorded it", async () => {
    store({}, false);
    await expect(passC1({ import: "pve/100" })).rejects.toThrow("import of the machine of c1");
  });

  test.each<[string, object, pulumi.CustomResourceOptions]>([
    ["keeps its import ID", { importID: "pve/100" }, { import: "pve/100" }],
    ["loses its import ID", { importID: "pve/100" }, {}],
    ["is imported by its own ID", {}, { import: "100" }],
    ["is read by its own ID", {}, { id: "100" }],
    ["was only read so far", { external: true }, { import: "pve/100" }],
  ])("is accepted if it %s", async (_, fields, opts) => {
    store(fields);
    await expect(passC1(opts)).resolves.toBeDefined();
  });

  test.each(["destroy", "refresh"])("is not imported again by pulumi %s", async (command) => {
    setCommand(`${command} --run-program`);
    store();
    await expect(passC1({ import: "101" })).resolves.toBeDefined();
  });
});
