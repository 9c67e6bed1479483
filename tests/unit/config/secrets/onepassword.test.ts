import fs from "node:fs";
import { expect, onTestFinished, test, vi } from "vitest";
import { openSecrets } from "../../../../lib/config/secrets/bundle.ts";
import { readReferences, signIn } from "../../../../lib/config/secrets/onepassword.ts";
import { useFakeOnePassword } from "../../../fake-secret-stores.ts";
import { project } from "../../../project.ts";
import { startSocksProxy } from "../../../proxies.ts";

/** The content of a well-formed service account token that belongs to no account. */
const account = {
  signInAddress: "example.1password.com",
  email: "nobody@example.org",
  secretKey: "A3-AAAAAA-AAAAAA-AAAAA-AAAAA-AAAAA-AAAAA",
  srpX: "1".repeat(64),
  muk: {
    alg: "A256GCM",
    ext: true,
    k: "A".repeat(43),
    key_ops: ["encrypt", "decrypt"],
    kty: "oct",
    kid: "mp",
  },
  userAuth: { method: "SRPg-4096", alg: "PBES2g-HS256", iterations: 650_000, salt: "A".repeat(22) },
  throttleSecret: { seed: "1".repeat(64), uuid: "A".repeat(26) },
  deviceUuid: "a".repeat(26),
};

test("the 1Password SDK connects through the proxy", async () => {
  const refuse = vi.fn(() => undefined);
  vi.stubEnv("HTTPS_PROXY", await startSocksProxy(refuse)).stubEnv("NO_PROXY", "localhost");
  const directFetch = vi.fn().mockRejectedValue(new Error("bypassed the proxy"));
  vi.stubGlobal("fetch", directFetch);
  onTestFinished(() => void vi.unstubAllEnvs().unstubAllGlobals());
  const token = `ops_${Buffer.from(JSON.stringify(account)).toString("base64url")}`;

  await expect(signIn({ OP_SERVICE_ACCOUNT_TOKEN: token })).rejects.toThrow(
    /^1Password cannot be reached.*$/,
  );

  expect(refuse).toHaveBeenCalledWith(account.signInAddress);
  expect(globalThis.fetch).toBe(directFetch);
});

test("a missing desktop app is one line, without the SDK's stack trace", async () => {
  const { existsSync } = fs;
  vi.spyOn(fs, "existsSync").mockImplementation(
    (path) => !String(path).includes("op_sdk_ipc_client") && existsSync(path),
  );
  const printError = vi.spyOn(console, "error");
  onTestFinished(() => void vi.restoreAllMocks());

  await expect(signIn({ OP_ACCOUNT: "nobody" })).rejects.toThrow(/^.*desktop app was not found.*$/);
  expect(printError).not.toHaveBeenCalled();
});

test.each([
  ["a field with a value", { content: { secret: "hunter2" } }, { value: "hunter2" }],
  ["an empty field", { content: { secret: "" } }, { problem: "its value is empty in 1Password" }],
  [
    "a missing field",
    { error: { type: "fieldNotFound" } },
    { problem: "there is no such field in the item" },
  ],
])("a reference resolves only to a value that is not empty: %s", async (_, response, expected) => {
  const reference = "op://vault/item/password";
  useFakeOnePassword({ [reference]: response });

  expect((await readReferences([reference])).get(reference)).toEqual(expected);
});

test("a patch's reference that 1Password lacks is an error", async () => {
  useFakeOnePassword({});

  const references = [{ reference: "op://a/b/c", file: "patch.yaml", where: "patch.yaml:1: a" }];
  await expect(openSecrets(project(), "talsecret.yaml", references)).rejects.toThrow(
    /patch.yaml:1: .*1Password cannot read it/,
  );
});
