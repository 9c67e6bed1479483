/** `phoebe store-secrets`, with the real SDK and a stand-in for 1Password's service. */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { beforeEach, expect, test, vi } from "vitest";
import { stringify } from "yaml";
import { storeSecrets } from "../../../cli/store-secrets.ts";
import { generateSecrets } from "../../../lib/config/machines/generate.ts";
import { bundleValues, openSecrets } from "../../../lib/config/secrets/bundle.ts";
import { sopsDecrypting } from "../../support/fake-programs.ts";
import { useOnePassword } from "../../support/fake-secret-stores.ts";
import { cliProject } from "../../unit/cli/phoebe.ts";

let newItems: () => unknown;

beforeEach(() => {
  const [vault] = useOnePassword({ "op://home/router/password": "unrelated" }).vaults;
  newItems = () => vault?.items.slice(1);
});

// This version's keys are quick to generate.
const target = { vault: "home", item: "talos", talosVersion: "v1.6" };

test("new secrets can be read back by op:// reference, and are never overwritten", async () => {
  const { root } = cliProject();
  const file = join(root, "new/references.yaml");
  await storeSecrets(file, { ...target, talosVersion: undefined });
  const { bundle } = await openSecrets(root, file, []);
  for (const [, value] of bundleValues(bundle))
    expect(readFileSync(file, "utf8")).not.toContain(value);

  await expect(storeSecrets(file, { ...target, item: "other" })).rejects.toThrow("already exists");
  await expect(storeSecrets(`${file}.2`, target)).rejects.toThrow("already exists");
  expect(newItems()).toHaveLength(1);
});

test("a vault and an item are found in any letter case, as references find them", async () => {
  const file = join(cliProject().root, "new.yaml");
  await expect(storeSecrets(file, { ...target, vault: "Home", item: "Router" })).rejects.toThrow(
    "op://Home/router already exists",
  );
  expect(newItems()).toEqual([]);
});

test("--from decrypts talhelper's SOPS file before storing it in 1Password", async () => {
  const bundle = await generateSecrets("v1.6");
  const token = "ENC[AES256_GCM,data:YQ==,iv:YQ==,tag:YQ==,type:str]";
  const { root } = cliProject(
    { "old.yaml": stringify({ ...bundle, trustdinfo: { token }, sops: { mac: token } }) },
    { sops: sopsDecrypting("old.yaml", JSON.stringify(bundle)) },
  );
  vi.stubEnv("PATH", join(root, "bin"));
  await storeSecrets(join(root, "new.yaml"), { ...target, from: join(root, "old.yaml") });
  expect((await openSecrets(root, "new.yaml", [])).bundle).toEqual(bundle);
});

test.each([
  ["Pulumi.yaml/new.yaml", "talos", "Cannot write"],
  ["new.yaml", "Talos (home)", "only letters"],
])("no item is created for the file %s and the name %s", async (file, item, message) => {
  await expect(storeSecrets(join(cliProject().root, file), { ...target, item })).rejects.toThrow(
    message,
  );
  expect(newItems()).toEqual([]);
});
