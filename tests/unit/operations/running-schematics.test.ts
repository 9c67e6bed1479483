import { once } from "node:events";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { expect, onTestFinished, test } from "vitest";
import type { DeclaredNode } from "../../../lib/config/load.ts";
import { parseSchematic } from "../../../lib/config/machines/schematic.ts";
import { findRunningSchematics } from "../../../lib/operations/running-schematics.ts";
import type { ConfiguredNode } from "../../../lib/rollout/observe/observe.ts";
import { sha256 } from "../../../lib/util/strings.ts";

const schematicWith = (argument: string) =>
  parseSchematic("s.yaml", `customization: { extraKernelArgs: [${argument}] }`);
const [old, declared, plain] = [schematicWith("a"), schematicWith("b"), parseSchematic("s", "")];

/** Looks up one node's schematic, with an Image Factory that has `answer` for every ID. */
async function find(node: Partial<ConfiguredNode>, answer?: string) {
  const requests: unknown[] = [];
  const factory = createServer((request, response) => {
    requests.push(request.url);
    response.writeHead(answer === undefined ? 404 : 200).end(answer);
  }).listen(0, "127.0.0.1");
  onTestFinished(() => void factory.close());
  await once(factory, "listening");
  const imageFactoryUrl = `http://127.0.0.1:${(factory.address() as AddressInfo).port}`;
  const found = await findRunningSchematics(
    { nodes: [{ schematic: declared } as DeclaredNode], imageFactoryUrl },
    {
      nodes: new Map([["w1", { state: "configured", ...node } as ConfiguredNode]]),
      api: { state: "unknown", reason: "" },
    },
  );
  return { texts: [...found.values()], requests };
}

test.each([
  ["the node reports", { schematicId: old.id, reportedSchematic: old.text }, [old.text]],
  ["is empty", { schematicId: plain.id }, [plain.text]],
  ["is declared", { schematicId: declared.id }, []],
  ["has a path as its ID", { schematicId: "../versions" }, []],
])("Image Factory is not asked for a schematic that %s", async (_, node, texts) => {
  expect(await find(node)).toEqual({ texts, requests: [] });
});

test.each([undefined, declared.text, "{ invalid"])(
  "Image Factory is asked if the node reports %j",
  async (reportedSchematic) => {
    expect(await find({ schematicId: old.id, reportedSchematic }, old.text)).toEqual({
      texts: [old.text],
      requests: [`/schematics/${old.id}`],
    });
  },
);

test.each([undefined, declared.text])(
  "a schematic stays unknown if Image Factory answers %j",
  async (answer) => {
    expect((await find({ schematicId: old.id }, answer)).texts).toEqual([]);
  },
);

test("a schematic that Image Factory encoded differently before 1.9 is found by its old ID", async () => {
  const stored = 'customization:\n    embeddedMachineConfiguration: "a: \\n  b: c\\n"\n';
  const current = parseSchematic("s.yaml", stored);
  expect(current.id).not.toBe(sha256(stored));
  const { texts } = await find({ schematicId: sha256(stored), reportedSchematic: stored });
  expect(texts).toEqual([current.text]);
});
