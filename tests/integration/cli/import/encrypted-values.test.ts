/** What the repository keeps encrypted does not reach git through an import. */
import { existsSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { git } from "../../../project.ts";
import { cliProject } from "../../../unit/cli/phoebe.ts";
import { doc, installer, nodeConfig } from "../../setup/import/helpers.ts";

const config = await nodeConfig(
  "c1",
  "v1.13",
  {
    machine: {
      install: { image: installer() },
      certSANs: ["k8s.hidden.example", "203.0.113.77", "public.example"],
      nodeLabels: { account: "123456789012" },
    },
  },
  doc("HostnameConfig", { hostname: "c1.lan.example" }),
  doc("RegistryAuthConfig", { name: "hub.hidden.example", username: "hidden-user", password: "x" }),
);
// By default, SOPS also encrypts the kind of a patch.
const variables = {
  DOMAIN: "hidden.example",
  IP: "203.0.113.77",
  USER: "hidden-user",
  ACCOUNT: 123456789012,
  kind: "RegistryAuthConfig",
};
const encryptedText = (more = "") => `${more}DOMAIN: ENC[AES256_GCM,data:a,type:str]\nsops: {}\n`;

/** Imports c1 beside these files. The fake SOPS decrypts only `file`, and to `values`. */
async function importBeside(
  files: Record<string, string>,
  [file, values]: [string, object],
  ...options: string[]
) {
  const sops = `case "$*" in "--decrypt "*${file}) echo '${JSON.stringify(values)}';; *) echo No key. >&2; exit 1;; esac`;
  const { root, run } = cliProject(
    { "Pulumi.home.yaml": undefined, "c1.yaml": config.text, ".gitignore": "c1.yaml\n", ...files },
    { sops },
  );
  git(root, "init", "--quiet");
  const result = await run("import", "c1.yaml", "--address", "c1=10.0.0.11", ...options);
  git(root, "add", "--all");
  const isWritten = existsSync(join(root, "stacks"));
  return { ...result, isWritten, committed: git(root, "diff", "--cached", "--", "stacks") };
}

test.each([
  ["talenv.sops.yaml", { "talconfig.yaml": "", "talenv.sops.yaml": encryptedText() }],
  ["topf.yaml", { "topf.yaml": encryptedText("OTHER: public.example\n") }],
  ["patches/sans.sops.yaml", { "patches/sans.sops.yaml": encryptedText() }],
])("the values of %s stay out of git without an option", async (file, files) => {
  const values = { ...variables, ...(file === "topf.yaml" && { OTHER: "public.example" }) };
  const { stdout, stderr, committed } = await importBeside(files, [file, values]);
  expect(stdout, stderr).toContain("0 differences");
  expect(committed).not.toMatch(/hidden|203\.0\.113|123456789012/);
  expect(committed).toContain("public.example");
  expect(stdout).toContain("Read stacks/home/patches/ before you commit it");
});

const talenv = { "talenv.sops.yaml": encryptedText() };

test("an encrypted value that cannot be a reference is reported with its line", async () => {
  const { stdout } = await importBeside(talenv, ["talenv.sops.yaml", { LAN: "lan.example" }]);
  expect(stdout).toMatch(/nodes\/c1\/\w+.yaml:\d+: has a value in plain text/);
});

test("a file that cannot be decrypted stops the import, unless the user goes without", async () => {
  const refused = await importBeside(talenv, ["other.yaml", {}]);
  expect(refused).toMatchObject({ exitCode: 1, isWritten: false });
  expect(refused.stderr).toMatch(/talenv.sops.yaml: No key.*--no-encrypted/s);

  const forced = await importBeside(talenv, ["other.yaml", {}], "--no-encrypted");
  expect(forced).toMatchObject({ exitCode: 0, isWritten: true });
});
