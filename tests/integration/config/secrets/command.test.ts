import { expect, onTestFinished, test, vi } from "vitest";
import { runSecretsCommand } from "../../../../lib/config/secrets/command.ts";

test("the error of a secrets command says that it cannot prompt, but only in phoebe up", () => {
  onTestFinished(() => void vi.unstubAllEnvs());
  const run = () => runSecretsCommand(".", ["sh", "-c", "echo no terminal >&2; exit 1"]);
  expect(run).toThrow(/no terminal$/);
  vi.stubEnv("PHOEBE_FRONT_END", "{}");
  expect(run).toThrow(/no terminal\s+It cannot prompt during a run/);
});
