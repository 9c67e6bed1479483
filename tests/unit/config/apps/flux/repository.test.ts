import { join, relative } from "node:path";
import { expect, test } from "vitest";
import { Repository } from "../../../../../lib/config/apps/flux/repository.ts";
import { project } from "../../../../support/project.ts";

test.each([
  ["# a.yaml\n\nA.yaml", ["a.yaml", "sub/a.yaml", "sub/b.yaml"]],
  ["a.yaml\r\n", ["sub/b.yaml"]],
  ["/flux/a.yaml", ["sub/a.yaml", "sub/b.yaml"]],
  ["sub/\n!b.yaml", ["a.yaml", "sub/b.yaml"]],
  ["/*\n!/flux\nsub/", ["a.yaml"]],
  ["{a,b}.yaml", ["a.yaml", "sub/a.yaml", "sub/b.yaml"]],
])("the .sourceignore %j leaves Flux %j", (text, expected) => {
  const files = ["flux/a.yaml", "flux/sub/a.yaml", "flux/sub/b.yaml"].map((path) => [path, ""]);
  const root = project({ ...Object.fromEntries(files), ".sourceignore": text });
  const folder = join(root, "flux");
  expect(new Repository(root).scan(folder).map((path) => relative(folder, path))).toEqual(expected);
});
