import * as pulumi from "@pulumi/pulumi";
import { beforeAll, expect, test } from "vitest";
import { Schematic } from "../../../components/schematic.ts";
import { reencodeSchematic } from "../../../lab/plugins/talos-schematic.ts";
import { parseSchematic } from "../../../lib/config/machines/schematic.ts";
import { recordRegistrations, registrationOf } from "./registrations.ts";

const idOf = (text: string) => parseSchematic("", text).id;

/**
 * Mocks both ways to submit a schematic: the Talos provider, which drops the keys that it does not
 * know, and the Command that is used instead for schematics with such keys.
 */
function newResource({ inputs }: pulumi.runtime.MockResourceArgs) {
  if (inputs.schematic) return { id: idOf(reencodeSchematic(inputs.schematic)), state: inputs };
  const request = inputs.stdin && JSON.parse(pulumi.runtime.unwrapRpcSecret(inputs.stdin));
  const stdout = request && JSON.stringify({ format: 1, id: idOf(request.text) });
  return { id: "id", state: { stdout } };
}

beforeAll(async () => {
  await pulumi.runtime.setMocks({ newResource, call: () => ({}) }, "p", "s", false);
  recordRegistrations();
});

test.each([
  "extraKernelArgs: [iommu=pt]",
  "secureboot: { enrollKeys: force }",
  "diskImage: { sectorSize: 4096 }",
  "embeddedMachineConfiguration: 'kind: HostnameConfig'",
])("Image Factory receives %s", async (customization) => {
  const schematic = parseSchematic("schematic.yaml", `customization: { ${customization} }`);
  const args = { schematic, imageFactoryUrl: "https://a.example", secrets: [] };
  const { id } = new Schematic(schematic.id, args);
  expect(await new Promise((resolve) => id.apply(resolve))).toBe(schematic.id);
});

test.each([
  ["the provider", "extraKernelArgs: [iommu=pt]"],
  ["a step", "diskImage: { sectorSize: 4096 }"],
])("%s submits a schematic again to another Image Factory", async (_, customization) => {
  const schematic = parseSchematic("schematic.yaml", `customization: { ${customization} }`);
  /** Returns what Pulumi compares to decide whether the resource changes. */
  async function register(imageFactoryUrl: string) {
    const { id } = new Schematic("moved", { schematic, imageFactoryUrl, secrets: [] });
    await new Promise((resolve) => id.apply(resolve));
    const { unmaskedInputs, replacementTrigger, ignoreChanges } = registrationOf("moved");
    expect(ignoreChanges).not.toContain("*");
    return { unmaskedInputs, replacementTrigger };
  }
  const before = await register("https://a.example");
  expect(await register("https://a.example")).toEqual(before);
  expect(await register("https://b.example")).not.toEqual(before);
});
