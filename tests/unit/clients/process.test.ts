import { execa } from "execa";
import { expect, test } from "vitest";

test("a missing program is reported, and its timeout does not keep the process alive", async () => {
  const script = `import { runProgram } from "./lib/clients/process.ts";
    await runProgram("no-such-program", []).catch(({ message }) => console.log(message));`;
  const { stdout } = await execa(process.execPath, ["--input-type=module", "--eval", script], {
    timeout: 30_000,
  });
  expect(stdout).toContain("no-such-program is not installed");
});
