/** The supported range of Talos, and the settings that stop working in Talos 1.15. */

import { describe, expect, test } from "vitest";
import { readStack } from "../../../lib/config/load.ts";
import { project } from "../../support/project.ts";
import { settingsOf } from "../../unit/config/talos-support.fixtures.ts";

describe("the supported range", () => {
  test("a stack with Talos 1.5 loads, with a warning", async () => {
    const { warnings } = await readStack(
      project(),
      "Pulumi.home.yaml",
      settingsOf("v1.5.5", "v1.28.3"),
    );
    expect(warnings).toContainEqual(expect.stringContaining("v1.5.5 is older than v1.13"));
  });
});
