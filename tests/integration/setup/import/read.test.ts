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

test.each([
  ["version: v1alpha1\nmachine:\n\ttoken: hunter2\n", "indented with a tab"],
  ["```yaml\nversion: v1alpha1\nmachine:\n  token: hunter2\n```\n", "Markdown fence"],
  ["version: v1alpha1\nmachine:\n\u00a0\u00a0token: hunter2\n", "no-break space"],
  ["version: v1alpha1\nmachine:\n  token:\u00a0hunter2\n", "no-break space"],
])("a pasted config is refused with the cause, and without its values: %#", async (text, cause) => {
  const reading = readConfigs([{ source: "c1.yaml", text }]);
  await expect(reading).rejects.toThrow(new RegExp(`c1.yaml.*line \\d.*${cause}`, "s"));
  await expect(reading).rejects.not.toThrow("hunter2");
});
