/** Secrets that are written in plain text in patches, manifests and schematics. */

import { describe, expect, test } from "vitest";
import { readStack } from "../../../../lib/config/load.ts";
import { defaultSettings, project } from "../../../support/project.ts";

describe("a schematic", () => {
  const read = (argument: string) =>
    readStack(
      project({ "schematic.yaml": `customization: { extraKernelArgs: [quiet, "${argument}"] }` }),
      "Pulumi.home.yaml",
      defaultSettings,
    );

  test("with a token gets a warning", async () => {
    const { warnings } = await read("siderolink.api=https://omni.example?jointoken=hunter2");
    expect(warnings).toEqual([expect.stringContaining("extraKernelArgs[1]: looks like a secret")]);
    expect(warnings.join()).not.toContain("hunter2");
  });

  test.each(["op://vault/item/a", "token=op://vault/item/a"])("with %s is refused", (argument) =>
    expect(read(argument)).rejects.toThrow("secrets are not filled in here"),
  );
});
