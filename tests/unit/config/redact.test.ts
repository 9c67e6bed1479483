import { expect, onTestFinished, test, vi } from "vitest";
import { ConfigError } from "../../../config/errors.ts";
import { validateConfig } from "../../../config/generate.ts";
import { callSdk } from "../../../config/onepassword.ts";
import { redact } from "../../../config/resolve-settings.ts";

/** talosctl quotes an invalid label value in full, with escapes. */
const asLabel = (value: string) => ({ machine: { type: "worker", nodeLabels: { a: value } } });
/** talosctl quotes only the first seven characters of a long value of the wrong type. */
const asBoolean = (value: string) => ({ debug: value });

test.each([
  ["contains another secret", "admin:hunter2", asLabel],
  ["talosctl escapes", 'hunter2"', asLabel],
  ["talosctl truncates", "hunter2-and-more", asBoolean],
])("a machine config's validation error hides a secret that %s", async (_, secret, toConfig) => {
  const config = JSON.stringify({ version: "v1alpha1", ...toConfig(secret) });

  const message = await validateConfig(config, "metal", ["admin", secret]).catch(String);

  expect(message).not.toContain("hunter2");
  expect(message).toContain("(redacted)");
});

test("a secret setting is hidden in an error that truncates long values", () => {
  const secret = `hunter2${"x".repeat(300)}`;
  const problem = { path: "apps", value: ["public", secret], detail: "is invalid" };

  const message = redact(new ConfigError("configuration", [problem]).message, [secret]);

  expect(message).not.toContain("hunter2");
  expect(message).toContain("public");
});

test("a multi-line secret setting is hidden after its lines were joined", () => {
  expect(redact("bad value: a:   hunter2", ["a:\n\n  hunter2\n"])).toBe("bad value: [secret]");
});

test("a 1Password error hides a token that ends with a newline", async () => {
  vi.stubEnv("OP_SERVICE_ACCOUNT_TOKEN", "hunter2\n");
  onTestFinished(() => void vi.unstubAllEnvs());

  const message = await callSdk(() => Promise.reject("bad token hunter2\n")).catch(String);

  expect(message).not.toContain("hunter2");
});
