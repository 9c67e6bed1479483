/** Which layer an imported value goes to. */
import { expect, test } from "vitest";
import { git } from "../../../support/project.ts";
import {
  doc,
  expectFaithfulImport,
  importFixture,
  installer,
  nodeConfig,
  readImported,
} from "./helpers.ts";

const sysctl = (name: string) => ({ machine: { sysctls: { [name]: "1" } } });
const module = { machine: { kernel: { modules: [{ name: "nvidia" }] } } };
const filesWith = (files: ReadonlyMap<string, string>, text: string) =>
  [...files].filter(([, content]) => content.includes(text)).map(([path]) => path);

const cluster = async (contract: string, patches: Record<string, object[]>) => ({
  configs: await Promise.all(
    Object.entries(patches).map(([hostname, each]) => nodeConfig(hostname, contract, ...each)),
  ),
});

test.each([
  ["v1.13", (image: string) => ({ machine: { install: { image } } })],
  [
    "v1.14",
    (image: string) =>
      doc("UnattendedInstallConfig", {
        installer: { image },
        provisioning: { diskSelector: { match: 'disk.dev_path == "/dev/sda"' } },
      }),
  ],
])("with %s, no patch has the installer image that most nodes share", async (contract, from) => {
  const [usual, other] = [[from(installer())], [from(installer("nocloud-installer"))]];
  const fixture = await cluster(contract, {
    c1: usual,
    w2: usual,
    w3: usual,
    w4: usual,
    w5: other,
  });
  const { files, differences } = await importFixture(fixture);
  expect(filesWith(files, "installer")).toEqual([]);
  expect(differences.size).toBe(0);
});

test("what some nodes share is written once, in a group", async () => {
  const { files, declared } = await expectFaithfulImport(
    await cluster("v1.13", {
      c1: [sysctl("vm.a")],
      w2: [sysctl("vm.a"), module],
      w3: [module, sysctl("vm.b")],
      w4: [],
      c5: [],
    }),
  );
  const [first, second] = declared.nodes[1]?.groups ?? [];
  expect(declared.nodes.map(({ groups }) => groups)).toEqual([
    [first],
    [first, second],
    [second],
    [],
    [],
  ]);
  expect(filesWith(files, "vm.a")).toEqual([expect.stringContaining(`patches/groups/${first}/`)]);
  expect(filesWith(files, "nvidia")).toEqual([
    expect.stringContaining(`patches/groups/${second}/`),
  ]);
  expect(filesWith(files, "vm.b")).toEqual([expect.stringContaining("patches/nodes/w3/")]);
});

test("importing again keeps a group's name, and removes a group that nodes no longer share", async () => {
  const fixture = await cluster("v1.13", { c1: [], w2: [module], w3: [module], w4: [] });
  const groups = new Map([["gpu", ["w3", "w2"]]]);
  const { root, files } = await importFixture({ ...fixture, groups });
  expect(filesWith(files, "nvidia")).toEqual([expect.stringContaining("patches/groups/gpu/")]);

  git(root, "add", "--all");
  await importFixture({ configs: fixture.configs.slice(0, 2), groups }, root);
  expect((await readImported(root)).nodes.flatMap((node) => node.groups)).toEqual([]);
});

test("a part of a setting is not shared if it is invalid without each node's own part", async () => {
  const encrypted = (passphrase: string) => [
    sysctl("vm.a"),
    {
      machine: {
        systemDiskEncryption: {
          ephemeral: { provider: "luks2", keys: [{ slot: 0, static: { passphrase } }] },
        },
      },
    },
  ];
  // This also adds a node of each role to the stack, and validates its config.
  const { files } = await expectFaithfulImport(
    await cluster("v1.13", { c1: encrypted("first-phrase"), w2: encrypted("second-phrase") }),
  );
  expect(filesWith(files, "luks2").map((path) => path.split("/")[1])).toEqual(["nodes", "nodes"]);
  expect(filesWith(files, "vm.a")).toEqual([expect.stringContaining("patches/global/")]);
});

test("configs that would make an invalid stack are refused", async () => {
  const gate = { machine: { kubelet: { extraConfig: { featureGates: { ComponentSLIs: true } } } } };
  await expect(importFixture(await cluster("v1.13", { c1: [gate] }))).rejects.toThrow(
    /^Nothing was written.*no longer accepts ComponentSLIs/s,
  );
});
