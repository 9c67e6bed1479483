/** Static checks of the GitHub Actions workflows, which cannot run locally. */

import { execa } from "execa";
import { test } from "vitest";
import { steps } from "../unit/github.fixtures.ts";

test.each(steps.flatMap(({ run }) => run ?? []))("bash parses: %s", async (run) => {
  await execa("bash", ["-n"], { input: run.replaceAll(/\$\{\{.*?\}\}/g, "x") });
});
