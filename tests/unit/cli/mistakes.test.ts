/** Ordinary mistakes in a user's shell. Those in files are tested with the code that reads them. */
import { expect, test } from "vitest";
import { stackFile } from "../../support/project.ts";
import { cliProject } from "./phoebe.ts";

test.each(["validate", "status --stack home"])(
  "%s in the wrong folder names the right one",
  async (command) => {
    const { run } = cliProject({
      "Pulumi.yaml": undefined,
      "Pulumi.home.yaml": undefined,
      "infra/talos/Pulumi.yaml": "name: infra\n",
    });
    const { stderr } = await run(...command.split(" "));
    expect(stderr).toContain("Run this in the folder that has Pulumi.yaml: infra/talos/\n");
  },
);

test("a wrong passphrase names the variable to correct", async () => {
  const { run } = cliProject(
    { "Pulumi.home.yaml": stackFile({ endpoint: { secure: "v1:a:b" } }) },
    { pulumi: "echo 'error: incorrect passphrase' >&2; exit 1" },
  );
  const { stderr } = await run("status", "--stack", "home");
  expect(stderr).toMatch(/incorrect passphrase\nSet PULUMI_CONFIG_PASSPHRASE/);
});
