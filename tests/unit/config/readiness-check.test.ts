import { expect, test } from "vitest";
import { parseCluster } from "../../../lib/config/cluster.ts";
import { disableReadinessCheck } from "../../../lib/config/machines/readiness-check.ts";
import type { Forms } from "../../../lib/machine-config/forms.ts";
import { defaultSettings } from "../../support/project.ts";

const { nodes } = parseCluster(defaultSettings);
const legacy = { apiServer: "legacy" } as const;

test.each<[string, Forms, Forms, string[]]>([
  ["v1.15", legacy, {}, ["c1", "w1"]],
  ["v1.15", legacy, { kubePrism: "legacy" }, ["c1"]],
  ["v1.15", {}, legacy, []],
  ["v1.15", { apiServer: "document" }, {}, []],
  ["v1.14", legacy, {}, []],
])("with the contract %s, %j on c1 and %j on w1, it is off on %j", (talosContract, c1, w1, off) => {
  const patches = new Map(
    Object.entries({ c1, w1 }).map(([name, forms]) => [name, [{ file: "", text: "", forms }]]),
  );
  const isOff = (hostname: string) =>
    disableReadinessCheck({ talosContract, nodes }, patches, hostname).some(({ text }) =>
      text.includes('"kind":"KubePrismConfig","readinessCheck":false'),
    );
  expect(["c1", "w1"].filter(isOff)).toEqual(off);
});
