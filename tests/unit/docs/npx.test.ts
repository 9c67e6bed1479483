/** On the npm registry, the name phoebe is not ours. `npx --no` would still look it up. */

import { globSync } from "node:fs";
import { expect, test } from "vitest";
import { pages, read, sourceFiles } from "./pages.ts";

test("every documented or printed npx command has --offline or a git URL", () => {
  const others = globSync([".github/**/*.{yaml,md}", "docs/*.svg", "tests/acceptance/*.ts"]);
  const unsafe = /(?<!\* )\b(npx|npm exec)\s+(?!--offline\b|git\+https:|without\b).*/g;
  const found = [...pages, ...sourceFiles, ...others].flatMap((file) =>
    (read(file).match(unsafe) ?? []).map((call) => `${file}: ${call}`),
  );
  expect(found).toEqual([]);
});
