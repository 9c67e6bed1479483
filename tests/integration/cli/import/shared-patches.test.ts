import { readFileSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { parseCluster } from "../../../../lib/config/cluster.ts";
import { generateSecrets } from "../../../../lib/config/machines/generate.ts";
import { readStackFile } from "../../../../lib/config/settings.ts";
import { defaultSettings, git } from "../../../support/project.ts";
import { generateWithTalosctl } from "../../../support/talosctl.ts";
import { cliProject } from "../../../unit/cli/phoebe.ts";
import { doc, installer } from "../../setup/import/helpers.ts";

test("clusters that share TOPF's patches share them after their imports", async () => {
  const patch = '# Keep swapping low.\nmachine: { sysctls: { vm.swappiness: "10" } }\n';
  const machine = { install: { image: installer() }, sysctls: { "vm.swappiness": "10" } };
  const names = ["staging", "production"];
  const files: [string, string][] = [];
  for (const clusterName of names) {
    const cluster = parseCluster({ ...defaultSettings, clusterName });
    const patches = [doc("HostnameConfig", { auto: "off", hostname: "c1" }), { machine }].map(
      (each) => JSON.stringify(each),
    );
    const config = await generateWithTalosctl(
      cluster,
      "controlplane",
      patches,
      await generateSecrets("v1.6"),
    );
    files.push(
      [
        `clusters/${clusterName}/topf.yaml`,
        `clusterName: ${clusterName}\npatchesDir: ../../shared\n`,
      ],
      [`${clusterName}.txt`, config],
    );
  }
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
