import { expect, test } from "vitest";
import { formatStatus } from "../../../cli/status/format.ts";
import type { StackStatus } from "../../../cli/status/read.ts";
import { registerSecrets } from "../../../lib/util/redact.ts";

const words = (count: number) => Array(count).fill("word").join(" ");

function screenFor(message: string, wraps: boolean): string {
  const plan = { prevented: { refusals: [{ message, hostnames: [], remedies: [] }] } };
  const status = { nodes: [], releases: [], problems: [], flux: [], plan };
  return formatStatus(status as unknown as StackStatus, undefined, wraps).join("\n");
}

test("a refusal in a terminal is wrapped between words", () => {
  expect(screenFor(words(19), true)).toContain(`Refused: ${words(17)}\n    ${words(2)}.`);
});

test("a refusal in piped output is not wrapped", () => {
  expect(screenFor(words(40), false)).toContain(words(40));
});

test("a secret at the end of a wrapped line is redacted", () => {
  registerSecrets(["staple horse battery"]);
  expect(screenFor(`${words(16)} staple horse battery`, true)).not.toContain("battery");
});
