import type { Client, ResolveReferenceError } from "@1password/sdk";
import { UserError } from "./errors.ts";

/** By their references. */
export type Answers = ReadonlyMap<string, { value: string } | { problem: string }>;

/** Logs in with a service account's token, or through the 1Password app on this machine. */
export async function connect(environment: NodeJS.ProcessEnv = process.env): Promise<Client> {
  const { OP_SERVICE_ACCOUNT_TOKEN: token, OP_ACCOUNT: account } = environment;
  if (!token && !account) {
    throw new UserError(
      "1Password needs a login: set OP_SERVICE_ACCOUNT_TOKEN to a service account's token, or OP_ACCOUNT to the account's name in the 1Password app",
    );
  }
  const { default: sdk } = await import("@1password/sdk");
  const auth = token ?? new sdk.DesktopAuth(account as string);
  return asking(() =>
    sdk.createClient({ auth, integrationName: "phoebe", integrationVersion: "1.0.0" }),
  );
}

/** Reads the values of references by one call: a personal plan has few reads a day. */
export async function read(references: string[]): Promise<Answers> {
  const client = await connect();
  const { individualResponses } = await asking(() => client.secrets.resolveAll(references));
  const answers = new Map<string, { value: string } | { problem: string }>();
  for (const reference of references) {
    const { content, error } = individualResponses[reference] ?? {};
    const problem = content ? "its value is empty in 1Password" : reasonOf(error);
    answers.set(reference, content?.secret ? { value: content.secret } : { problem });
  }
  return answers;
}

const reasons: Partial<Record<ResolveReferenceError["type"], string>> = {
  parsing:
    "1Password cannot read this reference. Names with other characters than letters, digits, spaces, - _ and . are written by their IDs",
  vaultNotFound: "there is no such vault, or this account may not read it",
  tooManyVaults: "several vaults have this name: write the vault's ID",
  itemNotFound: "there is no such item in the vault",
  tooManyItems: "several items have this name: write the item's ID",
  noMatchingSections: "there is no such section in the item",
  fieldNotFound: "there is no such field in the item",
  tooManyMatchingFields:
    "several fields have this name: name the section too, or write the field's ID",
};

/** The SDK's own messages are left out: they may quote what was read. */
function reasonOf(error: ResolveReferenceError | undefined): string {
  return (
    (error && reasons[error.type]) ?? `1Password cannot read it${error ? ` (${error.type})` : ""}`
  );
}

/** A failed call as one sentence, without the token. */
export async function asking<T>(call: () => Promise<T>): Promise<T> {
  try {
    return await call();
  } catch (error) {
    const [said = ""] = String((error as Error).message ?? error).split("\n", 1);
    const token = process.env.OP_SERVICE_ACCOUNT_TOKEN;
    throw new UserError(
      `1Password could not be asked: ${token ? said.replaceAll(token, "…") : said}`,
    );
  }
}
