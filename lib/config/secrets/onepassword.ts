/** Reads secrets through the 1Password SDK, which is loaded only when it is needed, or `op`. */

import type { Client, ResolveReferenceError } from "@1password/sdk";
import { httpFetch } from "../../clients/net/http.ts";
import { hasProxy } from "../../clients/net/proxy.ts";
import { findTool } from "../../clients/tools.ts";
import { UserError } from "../../util/errors.ts";
import { registerSecrets } from "../../util/redact.ts";
import { awaitAnswer, NoAnswerError } from "../../util/slow-request.ts";
import { readWithCli } from "./onepassword-cli.ts";
import { type ReferenceResult, withoutValsSyntax } from "./references.ts";

/** For each secret reference: its value, or why it could not be resolved. */
export type ReferenceResults = ReadonlyMap<string, ReferenceResult>;

const appSetting = 'turn on "Integrate with other apps" under Settings > Developer';

const awaitOnePassword = <T>(request: (signal: AbortSignal) => Promise<T>) =>
  awaitAnswer("1Password", "Look for a prompt of its app, and check your network.", request);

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
        `OP_ACCOUNT to your account name in the desktop app. In the app, ${appSetting}.`,
    );
  }
  if (token) registerSecrets([token]);
  const { default: sdk } = await import("@1password/sdk");
  const auth = token || new sdk.DesktopAuth(account as string);
  const client = callSdk(() =>
    sdk.createClient({ auth, integrationName: "phoebe", integrationVersion: "1.0.0" }),
  );
  return client.catch((error: UserError) => {
    if (!token) error.message += ` In the desktop app, ${appSetting}.`;
    throw error;
  });
}

/**
 * Resolves references with the SDK or, if the SDK has no login, with `op`.
 *
 * @throws {UserError} With one line, if the login or the service fails.
 */
export async function readReferences(references: readonly string[]): Promise<ReferenceResults> {
  if (references.length === 0) return new Map();
  const requests = references.map(withoutValsSyntax);
  const client = await signInUnlessCli();
  const results = client
    ? await readWithSdk(client, requests)
    : await awaitOnePassword((signal) => readWithCli(requests, signal));
  return new Map(
    results.map((result, index) => [
      references[index] as string,
      "value" in result && !result.value ? { problem: "its value is empty in 1Password" } : result,
    ]),
  );
}

/**
 * Returns undefined if `op` is to be used instead. `op` reads OP_ACCOUNT too, so that variable does
 * not prove that there is a desktop app. A token that fails is never replaced by another login.
 */
async function signInUnlessCli(): Promise<Client | undefined> {
  try {
    return await signIn();
  } catch (error) {
    const isFinal = process.env.OP_SERVICE_ACCOUNT_TOKEN || error instanceof NoAnswerError;
    if (isFinal || !(error instanceof UserError)) throw error;
    if (findTool("op")) return undefined;
    throw new UserError(`${error.message} Or put the 1Password CLI, op, on your PATH.`);
  }
}

/** Resolves all references in one call, because 1Password limits the requests per day. */
async function readWithSdk(client: Client, references: string[]): Promise<ReferenceResult[]> {
  const { individualResponses } = await callSdk(() => client.secrets.resolveAll(references));
  return references.map((reference) => {
    const { content, error } = individualResponses[reference] ?? {};
    // The SDK reports a failed request in this way, for each reference that needed the request.
    if (error?.type === "other")
      throw new UserError(
        `1Password failed to answer for ${reference}. It may have an outage, or your account may ` +
          "have reached its rate limit. Try again later.",
      );
    return content ? { value: content.secret } : { problem: reasonOf(error) };
  });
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
  if (message.includes("desktop application not found"))
    return "The 1Password desktop app was not found. Install it, or set OP_SERVICE_ACCOUNT_TOKEN.";
  return `The 1Password request failed: ${message.split("\n")[0]?.replace(/\.$/, "")}.`;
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
    return await awaitOnePassword(call);
  } catch (error) {
    if (error instanceof NoAnswerError) throw error;
    throw new UserError(explainSdkError(String((error as Error).message ?? error)));
  } finally {
    globalThis.fetch = originalFetch;
  }
}
