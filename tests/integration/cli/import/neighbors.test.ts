/** An import considers the files that the repository already has. */
import { existsSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { stringify } from "yaml";
import { generateSecrets } from "../../../../lib/config/machines/generate.ts";
import { parseSchematic } from "../../../../lib/config/machines/schematic.ts";
import type { Bundle } from "../../../../lib/config/secrets/bundle.ts";
import { readStackFile } from "../../../../lib/config/settings.ts";
import { secretsOf } from "../../../../lib/setup/import/read.ts";
import { sopsDecrypting } from "../../../support/fake-programs.ts";
import { cliProject } from "../../../unit/cli/phoebe.ts";
import { installer, nodeConfig } from "../../setup/import/helpers.ts";

const config = await nodeConfig("c1", "v1.13", { machine: { install: { image: installer() } } });
const bundle = await secretsOf(config.text);

async function importBeside(files: Record<string, string>, tools = {}) {
  const { root, run } = cliProject(
    {
      "Pulumi.home.yaml": undefined,
      "talsecret.yaml": undefined,
      "c1.yaml": config.text,
      ...files,
    },
    tools,
  );
  const { stdout, stderr } = await run("import", "c1.yaml", "--address", "c1=10.0.0.11");
  expect(stdout, stderr).toContain("0 differences");
  return {
    stdout,
    secrets: readStackFile(root, "Pulumi.home.yaml").secrets,
    hasPlaintext: existsSync(join(root, "stacks/home/talsecret.yaml")),
  };
}

let count = 0;
const encrypted = `${stringify(bundle, (_, value) =>
  typeof value === "string" ? `ENC[AES256_GCM,data:${count++},type:str]` : value,
)}sops:\n  mac: ENC[AES256_GCM,data:mac,type:str]\n`;
const files = { "talos/talsecret.sops.yaml": encrypted };
const decryptsTo = (content: Bundle) => ({
  sops: sopsDecrypting("talos/talsecret.sops.yaml", JSON.stringify(content)),
});

test("a SOPS file with the same secrets is used instead of a plaintext copy", async () => {
  const { stdout, ...result } = await importBeside(files, decryptsTo(bundle));
  expect(result).toEqual({ secrets: "talos/talsecret.sops.yaml", hasPlaintext: false });
  expect(stdout).not.toContain("Back up");
});

const rotated = { ...bundle, trustdinfo: (await generateSecrets("v1.6")).trustdinfo };

test.each([
  ["has another key", decryptsTo(rotated), "some of its keys differ"],
  ["cannot be decrypted", { sops: "exit 1" }, "could not be decrypted"],
])("a SOPS file that %s is named, and not used", async (_, tools, reason) => {
  const { stdout, ...result } = await importBeside(files, tools);
  expect(result).toEqual({ secrets: "stacks/home/talsecret.yaml", hasPlaintext: true });
  expect(stdout).toMatch(new RegExp(`talos/talsecret.sops.yaml: .*${reason}`));
});

test("an import from files says that tuppr upgrades the cluster too", async () => {
  const upgrade = "apiVersion: tuppr.home-operations.com/v1alpha1\nkind: TalosUpgrade";
  const { stdout } = await importBeside({ "upgrade.yaml": upgrade });
  expect(stdout).toContain("upgrade.yaml: tuppr upgrades this cluster too");
});

test("an import beside talhelper's files says that they are no longer read", async () => {
  const { stdout } = await importBeside({ "talconfig.yaml": "", "patches/worker/a.yaml": "" });
  expect(stdout).toMatch(
    /No longer read: talconfig.yaml, patches\/.*\nFrom now on, edit Pulumi.home.yaml and stacks\/home/,
  );
});

const template = stringify(bundle, (_, value) =>
  typeof value === "string" ? `op://attic/talos/${count++}` : value,
);

test("a 1Password template is used, and the import says how to check it", async () => {
  const { stdout, ...result } = await importBeside({
    "talconfig.yaml.j2": "clusterName: home",
    "talsecret.yaml.optpl": template,
    "staging/talsecret.yaml.optpl": template,
  });
  expect(result).toEqual({ secrets: "talsecret.yaml.optpl", hasPlaintext: false });
  expect(stdout).toContain("pulumi preview --stack home");
});

test("an import from files takes the address and the schematic from talconfig.yaml", async () => {
  const schematic = "{ customization: { extraKernelArgs: [quiet] } }";
  const image = `factory.talos.dev/metal-installer/${parseSchematic("", schematic).id}:v1.14.1`;
  const { root, run } = cliProject({
    "Pulumi.home.yaml": undefined,
    "c1.yaml": config.text.replace(installer(), image),
    "talconfig.yaml": `nodes: [{ hostname: c1, ipAddress: 192.0.2.7, schematic: ${schematic} }]`,
  });
  expect(await run("import", "c1.yaml")).toMatchObject({ exitCode: 0 });
  expect(readStackFile(root, "Pulumi.home.yaml").nodes).toMatchObject([{ address: "192.0.2.7" }]);
});
