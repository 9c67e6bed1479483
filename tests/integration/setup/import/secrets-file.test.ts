/** If an import chooses a secrets file, it writes no other copy of the cluster's secrets. */
import { join } from "node:path";
import { afterEach, expect, test, vi } from "vitest";
import { stringify } from "yaml";
import { writeScript } from "../../../../lab/shell.ts";
import type { Repository } from "../../../../lib/config/apps/flux/repository.ts";
import { generateSecrets } from "../../../../lib/config/machines/generate.ts";
import type { ImportSource } from "../../../../lib/setup/import/read.ts";
import { findSecretsFile } from "../../../../lib/setup/import/secrets-file.ts";
import { useFakeSops } from "../../../support/fake-secret-stores.ts";
import { project, secretsFile as template } from "../../../support/project.ts";
import { encrypted } from "../../../unit/config/secrets/bundle.fixtures.ts";

// This version's keys are quick to generate.
const bundle = await generateSecrets("v1.6");
const source = { bundle, primary: { documents: new Map() } } as unknown as ImportSource;
const sopsFile = encrypted("a.yaml", bundle);
const talconfig = { "talconfig.yaml": "" };

/** Returns the chosen file. Another stack uses `used.yaml`, and 1Password has no login. */
async function chooseFrom(files: Record<string, string>) {
  const projectRoot = project(files);
  useFakeSops(projectRoot);
  writeScript(join(projectRoot, "op"), ["exit 1"]);
  vi.stubEnv("OP_ACCOUNT", undefined).stubEnv("OP_SERVICE_ACCOUNT_TOKEN", undefined);
  const texts = new Map(
    Object.entries(files).map(([path, text]) => [join(projectRoot, path), text]),
  );
  const repository = { projectRoot, texts } as unknown as Repository;
  return (await findSecretsFile(repository, "home", source, ["other.yaml", "used.yaml"])).file;
}

afterEach(() => void vi.unstubAllEnvs());

test.each<[string, Record<string, string>, string]>([
  ["a SOPS file with the cluster's secrets", sopsFile, "a.yaml"],
  ["the only template beside talconfig.yaml", { ...talconfig, "a.yaml": template }, "a.yaml"],
  ["the only template in the project's folder", { "a.yaml.tpl": template }, "a.yaml.tpl"],
])("%s is used", async (_, files, expected) => {
  expect(await chooseFrom(files)).toBe(expected);
});

test.each<[string, Record<string, string>]>([
  ["a file in plain text", { "a.yaml": stringify(bundle) }],
  [
    "a SOPS file with another token",
    encrypted("a.yaml", { ...bundle, trustdinfo: { token: "a".repeat(16) } }),
  ],
  ["a SOPS file that cannot be decrypted", { "a.yaml": String(sopsFile["a.yaml"]) }],
  ["another stack's template", { "used.yaml": template }],
  ["a template in another folder", { "other/a.yaml.tpl": template }],
  ["one of two templates", { "a.yaml": template, "b.yaml": template }],
  ["an incomplete template", { "a.yaml": template.replace(/certs:.*/s, "") }],
])("%s is not used", async (_, files) => {
  expect(await chooseFrom({ ...talconfig, ...files })).toBeUndefined();
});
