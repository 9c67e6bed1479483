import { expect, test } from "vitest";
import { stringify } from "yaml";
import { withProjectChecks } from "../../../lib/config/project-checks.ts";
import { project } from "../../support/project.ts";

const [shared, own] = ["Node", "Pod"].map((kind) => ({ apiVersion: "v1", kind, expr: "true" }));

test.each([
  ["adds to the project's", [own], [own, shared]],
  ["does not repeat the project's", [shared, own], [shared, own]],
  ["turns the project's off if it is empty", [], []],
])("a stack's list of health checks %s", (_, healthChecks, expected) => {
  const config = { "phoebe:healthChecks": { value: [shared] } };
  const root = project({ "Pulumi.yaml": stringify({ name: "a", config }) });
  expect(withProjectChecks(root, { healthChecks })).toEqual({ healthChecks: expected });
});
