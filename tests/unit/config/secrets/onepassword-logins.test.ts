/** Which login reads a reference if there is no service account token. */
import fs from "node:fs";
import { join } from "node:path";
import { afterEach, beforeEach, expect, test, vi } from "vitest";
import { writeScript } from "../../../../lab/shell.ts";
import { readReferences } from "../../../../lib/config/secrets/onepassword.ts";
import { project } from "../../../support/project.ts";

// This gives the file its own process. Once the SDK has tried the desktop app, it ignores tokens.
vi.resetModules();

let folder: string;
beforeEach(() => {
  folder = project();
  vi.stubEnv("PATH", folder).stubEnv("OP_ACCOUNT", "").stubEnv("OP_SERVICE_ACCOUNT_TOKEN", "");
  const { existsSync } = fs;
  vi.spyOn(fs, "existsSync").mockImplementation(
    (path) => !String(path).includes("op_sdk_ipc_client") && existsSync(path),
  );
});
afterEach(() => void vi.restoreAllMocks().unstubAllEnvs());

const installCli = (...lines: string[]) => writeScript(join(folder, "op"), lines);
const failWith = (reason: string) =>
  `echo "[ERROR] 2026/01/01 10:00:00 could not read secret '$3': ${reason}" >&2; exit 1`;

test.each([
  ["no login", ""],
  ["an account without a desktop app", "nobody"],
])("op reads the references if the SDK has %s", async (_, account) => {
  vi.stubEnv("OP_ACCOUNT", account);
  installCli(
    `[ "$*" = "read --no-newline op://My Lab/a/b" ] && printf 'two\\nlines\\n' && exit`,
    failWith("item 'lab/a' does not have a field 'c'"),
  );
  expect(Object.fromEntries(await readReferences(["op://lab/a/c", "ref+op://My Lab/a/b"]))).toEqual(
    {
      "op://lab/a/c": { problem: expect.stringMatching(/^could not.*field 'c'$/) },
      "ref+op://My Lab/a/b": { value: "two\nlines\n" },
    },
  );
});

test("an op that is not signed in is run once, and gives one line", async () => {
  installCli('echo run >> "$0.log"', failWith("You are not currently signed in."));
  await expect(readReferences(["op://a/b/c", "op://a/b/d"])).rejects.toThrow(
    /^.*run op signin.*not currently signed in.$/,
  );
  expect(fs.readFileSync(join(folder, "op.log"), "utf8")).toBe("run\n");
});

test("op does not replace a token that fails", async () => {
  installCli("printf value");
  vi.stubEnv("OP_SERVICE_ACCOUNT_TOKEN", "ops_invalid");
  await expect(readReferences(["op://a/b/c"])).rejects.toThrow("1Password");
});

test.each([
  ["", "needs a login"],
  ["nobody", "desktop app was not found"],
])("without op, OP_ACCOUNT=%s gives one line with the app's setting", async (account, reason) => {
  vi.stubEnv("OP_ACCOUNT", account);
  const printError = vi.spyOn(console, "error");
  await expect(readReferences(["op://a/b/c"])).rejects.toThrow(
    new RegExp(`^.*${reason}.*Integrate with other apps.*PATH.$`),
  );
  expect(printError).not.toHaveBeenCalled();
});
