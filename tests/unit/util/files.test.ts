import { readdirSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { writeAtomically } from "../../../lib/util/files.ts";
import { project } from "../../support/project.ts";

test("a write that cannot replace its target leaves no temporary file", () => {
  const folder = join(project({ "out/target/file": "" }), "out");
  expect(() => writeAtomically(join(folder, "target"), "secret")).toThrow("rename");
  expect(readdirSync(folder)).toEqual(["target"]);
});
