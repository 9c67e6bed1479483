import { describe, expect, test } from "vitest";
import { parseCluster } from "../../../../lib/config/cluster.ts";
import { isoUrl } from "../../../../lib/config/machines/boot-images.ts";
import { parseSchematic, readSchematics } from "../../../../lib/config/machines/schematic.ts";
import { defaultSettings, project } from "../../../support/project.ts";

const emptyId = "376567988ad370138ad8b2698212367b8edcb69b5fd68c80be1f2ec7d603b4ba";

describe("the ID matches Image Factory's", () => {
  test.each([
    ["", emptyId],
    ["customization: {}", emptyId],
    ["customization:\n  # extraKernelArgs: []\noverlay:\n", emptyId],
    [
      "customization: { extraKernelArgs: [], systemExtensions: { officialExtensions: [] } }",
      emptyId,
    ],
    [
      "customization: { extraKernelArgs: [noapic, nolapic] }",
      "9cba8e32753f91a16c1837ab8abf356af021706ef284aef07380780177d9a06c",
    ],
    [
      "customization: { meta: [{ value: foo, key: 0xa }] }",
      "d308a2a5ee2277bed5fbaa104fcbc8d59122abfa737df987a95b4ca763459a7f",
    ],
    [
      "overlay: { name: rpi_generic, image: siderolabs/sbc-raspberrypi }",
      "ee21ef4a5ef808a9b7484cc0dda0f25075021691c8c09a276591eedb638ea1f9",
    ],
    [
      "customization: { secureboot: { includeWellKnownCertificates: true } }",
      "fa8e05f142a851d3ee568eb0a8e5841eaf6b0ebc8df9a63df16ac5ed2c04f3e6",
    ],
    [
      "customization: { meta: [{ key: 10, value: " +
        '"addresses:\\n  - address: 192.168.1.101/24\\nlinks: []\\n" }] }',
      "5cafb467d3f2600383259c828bea9d556041ad39b5a4caff106e9bd19ed423bd",
    ],
    [
      "customization: { diskImage: { sectorSize: 4096 } }",
      "92833e9ddd9bb9e11b2464fa5525429f01866306d52ebd882ee08d7918f6d1ea",
    ],
  ])("%s", (text, id) => {
    expect(parseSchematic("schematic.yaml", text).id).toBe(id);
  });
});

test("ambiguous strings are quoted as Image Factory quotes them", () => {
  const { text } = parseSchematic(
    "schematic.yaml",
    'customization: { extraKernelArgs: ["on", "12:30", "iommu=pt"] }',
  );
  expect(text).toBe(
    'customization:\n    extraKernelArgs:\n        - "on"\n        - "12:30"\n        - iommu=pt\n',
  );
});

test.each([
  ["a ", "'a '"],
  ["a\nb ", "|-\n        a\n        b "],
  ["a \nb", "|-\n        a \n        b"],
  ["\ta\n", "|4\n        \ta"],
  ["\n a\n", "|4\n\n         a"],
  [" \n", '" \\n"'],
  ["\ufeffa b", '"\\uFEFF\\x61\\x20\\x62"'],
])("the string %j is written as %j", (value, written) => {
  const schematic = JSON.stringify({ customization: { embeddedMachineConfiguration: value } });
  expect(parseSchematic("schematic.yaml", schematic).text).toBe(
    `customization:\n    embeddedMachineConfiguration: ${written}\n`,
  );
});

test("an indented value in a list states its indentation relative to the dash", () => {
  const schematic = JSON.stringify({ customization: { extraKernelArgs: [" a\n"] } });
  expect(parseSchematic("schematic.yaml", schematic).text).toContain("- |2\n           a\n");
});

test("an overlay's options have Go's order of keys, and its notation of floats", () => {
  const options = { pin10: 0.00002, pin9: 2500000.5, pinA: 0.5, pin_: 3000000, 7: true, "-": 1 };
  const overlay = { image: "i", name: "n", options };
  const { text } = parseSchematic("schematic.yaml", JSON.stringify({ overlay }));
  expect(text.match(/(?<=^ {8}).+/gm)).toEqual([
    "'-': 1",
    '"7": true',
    "pin_: 3000000",
    "pin9: 2.5000005e+06",
    "pin10: 2e-05",
    "pinA: 0.5",
  ]);
});

describe("a repeated extension", () => {
  const text = "customization: { systemExtensions: { officialExtensions: [a/b, a/c, a/b] } }";

  test("is refused in a declared schematic, as the factory would", () => {
    const cluster = parseCluster({ ...defaultSettings, schematic: "schematic.yaml" });
    expect(() => readSchematics(project({ "schematic.yaml": text }), cluster)).toThrow(
      /officialExtensions\[2\].*a\/b.*repeated extension/,
    );
  });

  test("is read in the schematic that a node still runs", () => {
    expect(parseSchematic("schematic", text).extensions).toHaveLength(3);
  });
});

test("an unknown key is refused, as the factory would", () => {
  expect(() => parseSchematic("schematic.yaml", "customization: { extraKernelArg: [x] }")).toThrow(
    "did you mean extraKernelArgs?",
  );
});

describe("a node's architecture", () => {
  const pi = "overlay: { image: siderolabs/sbc-raspberrypi, name: rpi_5 }";

  function isoFor(text: string, arch: string | undefined): string {
    const nodes = [{ ...defaultSettings.nodes[0], arch }];
    const cluster = parseCluster({ ...defaultSettings, schematic: "schematic.yaml", nodes });
    const schematics = readSchematics(project({ "schematic.yaml": text }), cluster);
    const node = cluster.nodes[0] ?? expect.unreachable();
    const schematic = schematics.get(node.hostname) ?? expect.unreachable();
    return isoUrl({ ...cluster, ...node, schematic });
  }

  test.each([
    ["arm64", pi, undefined],
    ["arm64", pi, "arm64"],
    ["arm64", "", "arm64"],
    ["amd64", "overlay:", undefined],
    ["amd64", "", "amd64"],
  ])("is %s with the schematic %j and the setting %s", (expected, text, arch) => {
    expect(isoFor(text, arch)).toContain(`/metal-${expected}.iso`);
  });

  test("cannot be amd64 with an overlay", () => {
    expect(() => isoFor(pi, "amd64")).toThrow(/nodes\[0\]\.arch.*schematic.yaml has an overlay/s);
  });
});

describe("a factory with a login is unsupported", () => {
  test.each([
    "https://ada:hunter2@f.example",
    'https://ada:a/"@hunter2@f.example/',
    "ada:hunter2@f",
  ])("and the password in %s is not printed", (imageFactoryUrl) => {
    const read = () => parseCluster({ ...defaultSettings, imageFactoryUrl });
    expect(read).toThrow(/ada:\(redacted\)@f.*needs a login/);
  });

  test("and a token in place of the user's name is not printed", () => {
    const settings = { ...defaultSettings, imageFactoryUrl: "https://hunter2@f.example" };
    expect(() => parseCluster(settings)).toThrow('"https://(redacted)@f.example"');
  });

  test("and so is the owner that it adds to a schematic", () => {
    expect(() => parseSchematic("s.yaml", "owner: ada")).toThrow("with a login");
  });
});
