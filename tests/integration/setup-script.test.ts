/** What `npm run setup` refuses. `tests/e2e/package.test.ts` updates a project with it. */
import { readdirSync } from "node:fs";
import { execa } from "execa";
import { expect, test } from "vitest";
import { project } from "../support/project.ts";

const setUp = (...args: string[]) =>
  execa(process.execPath, ["scripts/setup.ts", ...args], { env: { INIT_CWD: "" }, reject: false });

test.each([[], ["--help"], ["a", "b"], ["talos"]])(
  "%s %s is answered with an example",
  async (...args) => {
    expect(await setUp(...args)).toMatchObject({
      exitCode: 1,
      stderr: expect.stringContaining("npm run setup -- ../home-ops/talos"),
    });
  },
);

test("a folder with another program is left as it is", async () => {
  const folder = project({ "index.ts": "// mine" });
  const before = readdirSync(folder);
  expect((await setUp(folder)).stderr).toContain("Install phoebe in a folder of its own");
  expect(readdirSync(folder)).toEqual(before);
});

test("a file is not taken for a folder", async () => {
  expect((await setUp(`${project({ talos: "" })}/talos`)).stderr).toContain(
    "is a file, not a folder",
  );
});
