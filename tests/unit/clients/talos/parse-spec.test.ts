import { expect, test } from "vitest";
import { parseSpec } from "../../../../lib/clients/talos/resources.ts";

test("changing a parsed spec does not affect the next answer with the same text", () => {
  const text = "addresses: [192.0.2.1]\n";
  (parseSpec(text) as { addresses: string[] }).addresses.pop();
  expect(parseSpec(text)).toEqual({ addresses: ["192.0.2.1"] });
});
