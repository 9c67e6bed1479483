/** A pull request can commit a file at any path where phoebe keeps a cache or a record. */

import { expect, test } from "vitest";
import { git } from "../support/project.ts";
import { cliProject } from "../unit/cli/phoebe.ts";

test.each(["node_modules/.cache/configs/a", "node_modules/.cache/node/a"])(
  "no machine config is rendered while git tracks %s",
  async (file) => {
    const { root, run } = cliProject({ [file]: "{}" });
    git(root, "init");
    git(root, "add", "--force", file);
    expect((await run("render")).stderr).toContain(`git tracks ${file}`);
  },
);
