/** Compares phoebe with the Go code of the Talos that the lab pins. It needs Go, but no lab. */
import { join } from "node:path";
import { execa } from "execa";
import * as fc from "fast-check";
import { expect, test } from "vitest";
import { z } from "zod";
import { goEnvironment } from "../../lab/go.ts";
import { ensureGo } from "../../lab/install-tools.ts";
import {
  type ResourceType,
  resourceTypes,
  specSchemas,
} from "../../lib/clients/talos/resources.ts";
import { parseSchematic } from "../../lib/config/machines/schematic.ts";
import { packageRoot } from "../../lib/util/paths.ts";

await ensureGo();

/** Runs the Go program in a folder of `lab/`, with the questions as its input. */
async function askGo<Answer>(
  folder: string,
  args: readonly string[],
  questions: readonly string[],
  env: object = {},
): Promise<Answer[]> {
  const cwd = join(packageRoot, "lab", folder);
  const options = { cwd, env: { ...goEnvironment, ...env }, input: JSON.stringify(questions) };
  return JSON.parse((await execa("go", ["run", ".", ...args], options)).stdout);
}

type Schema = z.core.JSONSchema.JSONSchema;
type GoFields = Record<string, { type: string; omitEmpty: boolean }>;

/** Lists where a declared spec differs from the Go type. Paths pass through lists. */
function findDifferences(schema: Schema, fields: GoFields, prefix = ""): string[] {
  const { properties = {}, required = [] } = (schema.items as Schema | undefined) ?? schema;
  return Object.entries(properties as Record<string, Schema>).flatMap(([name, property]) => {
    const path = prefix + name;
    const declared = property.anyOf?.[0] ?? property;
    const field = fields[path];
    if (!field) return `${path} does not exist`;
    if (field.type !== [declared.type].flat()[0]) return `${path} has the type ${field.type}`;
    if (field.omitEmpty && required.includes(name)) return `${path} may be omitted`;
    return findDifferences(declared, fields, `${path}.`);
  });
}

test("each declared field of a resource is in Talos's type", async () => {
  // The lab's Talos lacks this type, which talos-schema.test.ts looks up in a newer one.
  const newer = ["etcdmembershipstatuses"];
  const names = Object.keys(resourceTypes).filter(
    (name) => !newer.includes(name),
  ) as ResourceType[];
  const types = names.map((name) => resourceTypes[name][1]);
  const fields = await askGo<GoFields>("machines/upstream", ["fields"], types);
  // Talos refuses a static pod without a name.
  const pod = fields[names.indexOf("staticpods")] ?? {};
  for (const path of ["metadata", "metadata.name"])
    Object.assign(pod[path] ?? {}, { omitEmpty: false });

  const differences = names.flatMap((name, index) => {
    const schema = z.toJSONSchema(specSchemas[name], { io: "input", unrepresentable: "any" });
    return findDifferences(schema, fields[index] ?? {}).map((text) => `${name}: ${text}`);
  });
  expect(differences).toEqual([]);
});

test("generated schematics are encoded as in Image Factory", async () => {
  const pieces = [
    ..."aZ019 \n\t\r\0\x1b\x7f\x85\xa0\u2028\ufeffé😀-?:,[]{}#&*!|>'\"%@`\\=._+~",
    ...["  ", "\n\n", ": ", " #", "---", "...", "<<", "0x", "0o", "0b", "e", "1e3", "12:30"],
    ...["true", "Null", "y", "off", ".inf", ".NaN", "2001-02-03", "T04:05:06Z", " 4:5:6"],
    "long words ".repeat(12),
  ];
  const text = fc.string({ unit: fc.constantFrom(...pieces), minLength: 1, maxLength: 4 });
  const float = fc.double({ min: -1e12, max: 1e12, noNaN: true });
  const value = fc.oneof(text, fc.integer(), fc.boolean(), float);
  const key = fc.oneof(
    fc.constantFrom("configTxt", "configTxtAppend", "true", "a b"),
    fc.string({ unit: fc.constantFrom(..."aBé019_-. "), maxLength: 3 }),
  );
  // phoebe drops empty options before it submits a schematic, so none is generated.
  const nested = [fc.array(value, { minLength: 1 }), fc.dictionary(key, value, { minKeys: 1 })];
  const options = fc.dictionary(key, fc.oneof(value, ...nested));
  const schematic = fc.record({
    overlay: fc.record({ image: text, name: text, options }),
    customization: fc.record({
      embeddedMachineConfiguration: text,
      extraKernelArgs: fc.array(text, { maxLength: 3 }),
      meta: fc.array(fc.record({ key: fc.nat(255), value: text }), { maxLength: 2 }),
    }),
  });
  // Go's parser refuses some characters that JSON leaves unescaped.
  const hex = (character: string) => character.charCodeAt(0).toString(16).padStart(4, "0");
  const texts = (await fc.sample(schematic, { seed: 1, numRuns: 3000 })).map((each) =>
    JSON.stringify(each).replace(/[\x7f\x85\u2028\ufeff]/g, (c) => `\\u${hex(c)}`),
  );
  const expected = await askGo<string>("tools/schematic-encoder", [], texts, { GOWORK: "off" });
  for (const [index, each] of texts.entries())
    expect(parseSchematic("schematic.yaml", each).text).toBe(expected[index]);
});
