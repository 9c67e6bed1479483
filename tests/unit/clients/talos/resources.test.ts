/** Tests the declared specs with the answers of real nodes. */

import { globSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { expect, test, vi } from "vitest";
import { parse } from "yaml";
import { type ResourceType, resourceTypes } from "../../../../lib/clients/talos/resources.ts";
import { type Call, printedResources, resources, serve } from "./fake-api.ts";
import { c1, recorded, talos } from "./replay.ts";

vi.mock("../../../../lib/clients/talos/connection.ts");

const cwd = join(import.meta.dirname, "recorded");
const read = (file: string) => parse(readFileSync(join(cwd, file), "utf8"));
const printed = globSync("*get-*.txt", { cwd })
  .map((file) => recorded(file.replace(".txt", "")))
  .filter(({ stdout }) => stdout.startsWith("{"));
const calls: Call[] = [
  ...globSync("*/*.yaml", { cwd }).flatMap(read),
  ...printed.map(printedResources),
  resources("diagnostics", { a: read("diagnostics-kubelet-csr.yaml").spec }),
];

const answersOf = (name: ResourceType) =>
  calls.filter(
    ({ request = {}, responses = [] }) =>
      "type" in request && request.type === resourceTypes[name][1] && responses.length > 0,
  );

const names = Object.keys(resourceTypes) as ResourceType[];
const unrecorded = names.filter((name) => answersOf(name).length === 0);

// The recorded virtual machines have no PCI devices or processors, and the first three types were
// not recorded.
test("only the types that the recordings lack are untested here", () => {
  expect(unrecorded).toEqual([
    "bootid",
    "etcdmembershipstatuses",
    "meta",
    "pcidevices",
    "processors",
  ]);
});

test.each(names.filter((name) => !unrecorded.includes(name)))(
  "every recorded answer for %s is accepted",
  async (name) => {
    for (const { responses } of answersOf(name)) {
      serve({ responses });
      expect(await talos.api.get(c1, name)).toHaveLength(responses?.length ?? 0);
    }
  },
);

test.each([
  ["machinestatus", "unmetConditions"],
  ["members", "machineType"],
  ["volumestatus", "targetPath"],
  ["systemdisk", "diskID"],
  ["addresses", "scope"],
  ["hostname", "hostname"],
  ["resolvers", "dnsServers|nameServers"],
] as const)("an answer for %s is refused if Talos has renamed %s", async (name, field) => {
  const text = JSON.stringify(answersOf(name).at(-1)?.responses);
  serve({ responses: JSON.parse(text.replace(new RegExp(`(${field})(?=\\\\"|:)`, "g"), "$1V2")) });
  await expect(talos.api.get(c1, name)).rejects.toThrow(new RegExp(`no valid \\S*(${field})$`));
});
