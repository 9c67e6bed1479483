import { globSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { checks, checksByTopic, overrideFor } from "../../../lib/config/checks.ts";
import { findOverrideProblem, overrideFormOf } from "../../../lib/config/overrides.ts";
import { projectRoot } from "../../../lib/util/paths.ts";

test("some test expects each check by its name", () => {
  const sources = globSync(
    join(projectRoot, "tests/{unit,simulation,integration}/**/*.test.ts"),
  ).map((file) => readFileSync(file, "utf8"));
  // A name is expected as it is printed, as a field, or as a value of the type `CheckName`.
  const expects = (source: string, name: string) =>
    source.includes(`[${name}]`) ||
    source.includes(`check: "${name}"`) ||
    (/CheckName|expectRefused/.test(source) && source.includes(`"${name}"`));
  const untested = [...checks.keys()].filter(
    (name) => !sources.some((each) => expects(each, name)),
  );
  expect(untested).toEqual([]);
});

test("no name is in two topics", () => {
  expect(Object.values(checksByTopic).flatMap(Object.keys)).toEqual([...checks.keys()]);
});

test.each([...checks])(
  "the override for %s is accepted where the table says",
  (name, { override }) => {
    const example = overrideFormOf(name).replace("<object>", "job/a/b").replace(/<.*?>/g, "a");
    expect([
      !findOverrideProblem(example, "run"),
      !findOverrideProblem(example, "stack file"),
    ]).toEqual([override !== undefined, override?.scope === "permanent"]);
  },
);

test("an override can be copied into a shell, whatever its object is called", () => {
  expect(overrideFor("rejected-object", "clusterrole/system:a,$(b)")).toBe(
    "check/rejected-object/clusterrole/system-a---b-",
  );
});
