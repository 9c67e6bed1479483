import { expect, test } from "vitest";
import { machineNameOf } from "../../../lab/folder.ts";
import { formatFailure } from "../../../lab/up.ts";
import { project, stackFile } from "../../support/project.ts";

test("lab fault finds a machine by its hostname in the running stack", () => {
  // The stack file declares c1 at 10.0.0.11 and w1 at 10.0.0.21.
  const machines = [
    { name: "old", address: "10.0.0.11" },
    { name: "c1", address: "10.0.0.21" },
    { name: "undeclared", address: "10.0.0.31" },
  ];
  const folder = project({
    "lab.json": JSON.stringify({ stack: "home", machines }),
    "Pulumi.home.yaml": stackFile(),
  });
  expect(["c1", "w1", "undeclared"].map((name) => machineNameOf(folder, name))).toEqual([
    "old",
    "c1",
    "undeclared",
  ]);
  expect(() => machineNameOf(folder, "c2")).toThrow("did you mean c1");
});

test.each([
  [[], true],
  [["talos"], false],
])("a failed lab with the stand-ins %j names --stand-ins: %s", (standIns, isNamed) => {
  expect(formatFailure(".lab", standIns).includes("up --stand-ins")).toBe(isNamed);
});
