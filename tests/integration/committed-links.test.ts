/**
 * A pull request can commit a symbolic link at any path that phoebe writes or deletes. Each case
 * commits one that leads out of the repository, and checks that nothing changes there.
 */

import { expect, test } from "vitest";
import { cliProject } from "../unit/cli/phoebe.ts";
import { commitLink } from "../unit/committed-links.fixtures.ts";

test.each([
  ["integrate github", ".github", "folder"],
  ["integrate mise", "mise.toml", "missing"],
  ["ci check out --base HEAD", "out/validation.txt.status", "file"],
  ["ci up out", "out/up.json", "file"],
  ["render --out out", "out", "folder"],
])("phoebe %s changes nothing through %s", async (command, link, target) => {
  const { root, run } = cliProject();
  const { read } = commitLink(root, link, target);
  const before = read();
  await run(...command.split(" "));
  expect(read()).toEqual(before);
});
