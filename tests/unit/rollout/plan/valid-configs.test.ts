/** Valid configs must not be refused: each is planned as the first config of a new cluster. */

import { globSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { prevents } from "../../../../lib/rollout/model/finding.ts";
import { findingsOf, root } from "./valid-configs.fixtures.ts";

test.each(globSync("tests/integration/setup/import/**/clusterconfig", { cwd: root }))(
  "the imported %s",
  (folder) => {
    const files = globSync(join(root, folder, "*.yaml"));
    expect(findingsOf(files.map((file) => readFileSync(file, "utf8"))).filter(prevents)).toEqual(
      [],
    );
  },
);
