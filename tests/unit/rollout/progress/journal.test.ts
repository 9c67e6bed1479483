import { readFileSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { createJournal, linkAsLatest } from "../../../../lib/rollout/progress/journal.ts";
import { initialProgress } from "../../../../lib/rollout/progress/state.ts";
import { project } from "../../../support/project.ts";

test.each(["", ".lab"])(
  "the link leads to the newest run's log, with cacheDir '%s'",
  (cacheDir) => {
    const root = project();
    for (const [startedAt, operator] of ["ada", "grace"].entries()) {
      const start = {
        command: "up",
        operator,
        startedAt,
        nodes: [],
        cluster: initialProgress("pending"),
      };
      const link = linkAsLatest(root, createJournal(root, "home", start, cacheDir));
      expect(readFileSync(join(root, String(link)), "utf8")).toContain(`started by ${operator}`);
    }
  },
);
