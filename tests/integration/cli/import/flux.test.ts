import { expect, test } from "vitest";
import { readStack } from "../../../../lib/config/load.ts";
import { readStackFile } from "../../../../lib/config/settings.ts";
import { readText } from "../../../../lib/util/reader.ts";
import { cliProject } from "../../../unit/cli/phoebe.ts";
import { helmRelease, source } from "../../../unit/config/apps/flux/fixtures.ts";
import { installer, nodeConfig } from "../../setup/import/helpers.ts";

test("an import in a Flux repository declares the releases that its helmfile lists", async () => {
  const config = await nodeConfig("c1", "v1.13", { machine: { install: { image: installer() } } });
  const { root, run } = cliProject({
    "Pulumi.home.yaml": undefined,
    "talsecret.yaml": undefined,
    "c1.yaml": config.text,
    "bootstrap/helmfile.yaml": "releases: [{ name: greeter, namespace: tools }]",
    // An OCIRepository with the tag 1.2.3, and a HelmRelease that uses it.
    "kubernetes/apps/tools/greeter/app.yaml": `${source()}---\n${helmRelease()}`,
  });

  const { stdout, stderr } = await run("import", "c1.yaml", "--address", "c1=10.0.0.11");
  expect(stdout, stderr).toContain("REBUILD.md");
  for (const text of [stdout, readText(root, "stacks/home/REBUILD.md")])
    expect(text).toContain("Read 1 of 1 bootstrap release.");
  const stack = await readStack(root, "Pulumi.home.yaml", readStackFile(root, "Pulumi.home.yaml"));
  expect(stack.releases).toMatchObject([{ name: "greeter", version: "1.2.3" }]);
});
