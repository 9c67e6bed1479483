import { beforeEach, describe, expect, test } from "vitest";
import { validateConfig } from "../../../lib/config/machines/generate.ts";
import { redact, registerSecrets, resetFilter } from "../../../lib/util/redact.ts";

beforeEach(resetFilter);

describe("a secret is hidden", () => {
  /** talosctl quotes an invalid label value in full, with escapes. */
  const asLabel = (value: string) => ({ machine: { type: "worker", nodeLabels: { a: value } } });
  /** talosctl quotes only the first seven characters of a long value of the wrong type. */
  const asBoolean = (value: string) => ({ debug: value });

  test.each([
    ["contains another secret", "admin:hunter2", asLabel],
    ["talosctl escapes", 'hunter2"', asLabel],
    ["talosctl truncates", "hunter2-and-more", asBoolean],
  ])("in a validation error, if it is one that %s", async (_, value, toConfig) => {
    registerSecrets(["admin", value]);
    const config = JSON.stringify({ version: "v1alpha1", ...toConfig(value) });

    const message = redact(String(await validateConfig(config, "metal").catch(String)));

    expect(message).not.toContain("hunter2");
    expect(message).toContain("(redacted)");
  });
});
