/** `phoebe secrets`: keeps a cluster's secrets in 1Password. */
import { existsSync, mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { dirname, resolve } from "node:path";
import type { ItemCategory, ItemFieldType } from "@1password/sdk";
import { Document } from "yaml";
import { parseWith, UserError } from "../config/errors.ts";
import { callSdk, connect } from "../config/onepassword.ts";
import { generateSecrets } from "../config/render.ts";
import { type Bundle, bundleSchema, bundleValues } from "../config/secrets.ts";
import { newestTalos } from "../config/versions.ts";
import { parseYaml } from "../config/yaml.ts";
import { openSelectedStack, root } from "./stack.ts";

export async function checkSecrets({ stack: named }: { stack?: string }) {
  const { clusterName } = await openSelectedStack(named);
  console.log(
    `The secrets of ${clusterName} are whole, and each has its place in the machine configs.`,
  );
  return 0;
}

export async function initSecrets(
  file: string,
  {
    vault,
    item,
    from,
    talos = newestTalos,
  }: { vault: string; item: string; from?: string; talos?: string },
) {
  const path = resolve(process.env.INIT_CWD ?? root, file);
  if (existsSync(path)) throw new UserError(`${file} is there already, and is not overwritten.`);
  if (/[/?]/.test(vault + item))
    throw new UserError(
      "A reference cannot name a vault or an item with / or ? in its name: use its ID.",
    );
  const bundle = from
    ? readBundle(resolve(process.env.INIT_CWD ?? root, from))
    : await generateSecrets(talos);
  await createItem(vault, item, bundle);
  const references = new Document({});
  for (const [key] of bundleValues(bundle))
    references.setIn(key.split("."), `op://${vault}/${item}/${key}`);
  references.commentBefore =
    " The cluster's secrets, as talosctl gen secrets writes them. Each value is kept in 1Password under its reference.";
  mkdirSync(dirname(path), { recursive: true });
  writeFileSync(path, String(references), { flag: "wx" });
  console.log(`op://${vault}/${item} holds the secrets, and ${file} refers to them: commit it.`);
  return 0;
}

function readBundle(file: string): Bundle {
  return parseWith(
    bundleSchema,
    parseYaml(file, readFileSync(file, "utf8"), { secret: true }),
    file,
    { secret: true },
  );
}

async function createItem(vault: string, item: string, bundle: Bundle): Promise<void> {
  const client = await connect();
  const found = (await callSdk(() => client.vaults.list())).filter(
    ({ id, title }) => id === vault || title === vault,
  );
  const [{ id: vaultId } = { id: "" }] = found;
  if (found.length !== 1)
    throw new UserError(
      found.length === 0
        ? `This account sees no vault ${vault}.`
        : `Several vaults are called ${vault}: use the ID.`,
    );
  if ((await callSdk(() => client.items.list(vaultId))).some(({ title }) => title === item)) {
    throw new UserError(
      `op://${vault}/${item} is there already, and is not overwritten: a cluster may run with it.`,
    );
  }
  const fields = bundleValues(bundle).map(([key, value]) => ({
    id: key,
    title: key,
    value,
    fieldType: "Concealed" as ItemFieldType,
  }));
  await callSdk(() =>
    client.items.create({ vaultId, title: item, category: "SecureNote" as ItemCategory, fields }),
  );
}
