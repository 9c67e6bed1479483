import { readFileSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { readStackFile } from "../../../../lib/config/settings.ts";
import { git } from "../../../support/project.ts";
import { cliProject } from "../../../unit/cli/phoebe.ts";
import { installer, nodeConfig } from "../../setup/import/helpers.ts";

test("clusters that share TOPF's patches share them after their imports", async () => {
  const patch = '# Keep swapping low.\nmachine: { sysctls: { vm.swappiness: "10" } }\n';
  const machine = { install: { image: installer() }, sysctls: { "vm.swappiness": "10" } };
  const { text } = await nodeConfig("c1", "v1.13", { machine });
  const names = ["staging", "production"];
  const files = names.flatMap((name) => [
    [`clusters/${name}/topf.yaml`, `clusterName: ${name}\npatchesDir: ../../shared\n`],
    [
      `${name}.txt`,
      text
        .replace(/clusterName: .*/, `clusterName: ${name}`)
        .replace(/^( {4}id: ).{4}/m, `$1${name.slice(0, 4)}`),
    ],
  ]);
  const { root, run } = cliProject({
    "Pulumi.home.yaml": undefined,
    "talsecret.yaml": undefined,
    "patches/global/time.yaml": undefined,
    "shared/all/sysctls.yaml": patch,
    ...Object.fromEntries(files),
  });
  git(root, "init");
  for (const name of names) {
    const { stdout, stderr } = await run("import", `./${name}.txt`, "--address", "c1=10.0.0.11");
    expect(stdout, stderr).toContain("0 differences");
    const { patches } = readStackFile(root, `Pulumi.${name}.yaml`);
    expect(patches).toEqual(["stacks/_shared/patches", `stacks/${name}/patches`]);
  }
  expect(readFileSync(join(root, "stacks/_shared/patches/global/sysctls.yaml"), "utf8")).toBe(
    patch,
  );
});
