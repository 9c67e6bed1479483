import { expect, test } from "vitest";
import { readConfigs } from "../../../../lib/setup/import/read.ts";

test.each([
  ["tokn: hunter2", "machine, tokn"],
  ["newer: { logins: ['hunter2: password'] }", "machine, newer, logins"],
  ["ca: hunter2-and-more", "line 3"],
  ["kubelet: hunter2", "line 3"],
])("the error for a config with %s locates the problem without its value", async (line, where) => {
  const text = `version: v1alpha1\nmachine:\n  ${line}\n`;
  const reading = readConfigs([{ source: "c1.yaml", text }]);

  await expect(reading).rejects.toThrow(where);
  await expect(reading).rejects.not.toThrow("hunter2");
});
