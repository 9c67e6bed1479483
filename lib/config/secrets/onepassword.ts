/** Reads secrets through the 1Password SDK, which is loaded only when it is needed. */

import type { Client, ResolveReferenceError } from "@1password/sdk";
import { httpFetch } from "../../clients/net/http.ts";
import { hasProxy } from "../../clients/net/proxy.ts";
import { UserError } from "../../util/errors.ts";
import { registerSecrets } from "../../util/redact.ts";

/** For each secret reference: its value, or why it could not be resolved. */
export type ReferenceResults = ReadonlyMap<string, { value: string } | { problem: string }>;

/**
 * Signs in with a service account token, or through the 1Password desktop app.
 *
 * @throws {UserError} If neither is configured, or signing in fails.
 */
export async function signIn(environment: NodeJS.ProcessEnv = process.env): Promise<Client> {
  const { OP_SERVICE_ACCOUNT_TOKEN: token, OP_ACCOUNT: account } = environment;
  if (!token && !account) {
    throw new UserError(
      "1Password needs a login: set OP_SERVICE_ACCOUNT_TOKEN to a service account token, or " +
        "OP_ACCOUNT to your account name in the desktop app",
    );
  }
  if (token) registerSecrets([token]);
  const { default: sdk } = await import("@1password/sdk");
  const auth = token || new sdk.DesktopAuth(account as string);
  // The SDK prints a stack trace if it cannot load the desktop app's library, and then also throws.
  const printError = console.error;
  console.error = () => {};
  const client = callSdk(() =>
    sdk.createClient({ auth, integrationName: "phoebe", integrationVersion: "1.0.0" }),
  );
  console.error = printError;
  return client;
}

/** Resolves `op://` references in one call, because 1Password limits the requests per day. */
export async function readReferences(references: string[]): Promise<ReferenceResults> {
  const client = await signIn();
  const { individualResponses } = await callSdk(() => client.secrets.resolveAll(references));
  const results = new Map<string, { value: string } | { problem: string }>();
  for (const reference of references) {
    const { content, error } = individualResponses[reference] ?? {};
    const problem = content ? "its value is empty in 1Password" : reasonOf(error);
    results.set(reference, content?.secret ? { value: content.secret } : { problem });
  }
  return results;
}

const reasons: Partial<Record<ResolveReferenceError["type"], string>> = {
  parsing:
    "is not a valid reference. Use the ID instead of a name that has characters other than " +
    "letters, digits, spaces, -, _ and .",
  vaultNotFound: "there is no such vault, or this account may not read it",
  tooManyVaults: "several vaults have this name: use the vault's ID",
  itemNotFound: "there is no such item in the vault",
  tooManyItems: "several items have this name: use the item's ID",
  noMatchingSections: "there is no such section in the item",
  fieldNotFound: "there is no such field in the item",
  tooManyMatchingFields:
    "several fields have this name: specify the section too, or use the field's ID",
};

/** Explains why a reference failed, without the SDK's own message, which may quote a secret. */
function reasonOf(error: ResolveReferenceError | undefined): string {
  return (
    (error && reasons[error.type]) ?? `1Password cannot read it${error ? ` (${error.type})` : ""}`
  );
}

/** The SDK has no error codes, and blames a failed connection on the versions of its libraries. */
function explainSdkError(message: string): string {
  if (message.includes("error sending request"))
    return (
      "1Password cannot be reached. Check your network, HTTPS_PROXY if you use a proxy, and " +
      "NODE_EXTRA_CA_CERTS if your company has its own CA."
    );
  if (message.includes("Native library is not available"))
    return "The 1Password desktop app was not found. Install it, or set OP_SERVICE_ACCOUNT_TOKEN.";
  return `The 1Password request failed: ${message.split("\n")[0]}`;
}

/**
 * Makes one SDK call, through the proxy if one is set. Calls must not overlap.
 *
 * @throws {UserError} With one line that says why the call failed.
 */
export async function callSdk<T>(call: () => Promise<T>): Promise<T> {
  // The SDK's WebAssembly core calls the global fetch, and has no option for a proxy.
  const originalFetch = globalThis.fetch;
  if (hasProxy()) globalThis.fetch = httpFetch;
  try {
    return await call();
  } catch (error) {
    throw new UserError(explainSdkError(String((error as Error).message ?? error)));
  } finally {
    globalThis.fetch = originalFetch;
  }
}
