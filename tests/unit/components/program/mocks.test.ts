/** A user's unit test of their program, under Pulumi's mocks. */
import { mkdirSync, symlinkSync } from "node:fs";
import { join } from "node:path";
import { execa } from "execa";
import { expect, test } from "vitest";
import { packageRoot } from "../../../../lib/util/paths.ts";
import { project, stackFile } from "../../../support/project.ts";
import { programExample, unitTestExample } from "../../docs/program-examples.ts";

/** Makes the process fail if it opens a connection or starts a program. */
const isolate = `import { ChildProcess } from "node:child_process";
import { Socket } from "node:net";
Socket.prototype.connect = ChildProcess.prototype.spawn = () => process.exit(99);
`;

/** Runs the guide's test in a project whose secrets are in 1Password, without any tools. */
function runGuideTest(env: Record<string, string> = {}) {
  const cwd = project({
    "Pulumi.yaml": "name: phoebe\nruntime: nodejs\n",
    "Pulumi.home.yaml": stackFile(),
    "package.json": '{ "type": "module" }',
    "index.ts": programExample,
    "index.test.ts": unitTestExample,
    "isolate.js": isolate,
    "node_modules/phoebe/package.json": '{ "type": "module", "exports": "./index.js" }',
    "node_modules/phoebe/index.js": `export * from "${packageRoot}/components/index.ts";`,
  });
  mkdirSync(join(cwd, "bin"));
  symlinkSync(join(packageRoot, "node_modules/@pulumi"), join(cwd, "node_modules/@pulumi"));
  return execa(process.execPath, [`--import=${join(cwd, "isolate.js")}`, "index.test.ts"], {
    cwd,
    env: { PATH: join(cwd, "bin"), NODE_COMPILE_CACHE: process.env.NODE_COMPILE_CACHE, ...env },
    extendEnv: false,
    all: true,
    reject: false,
  });
}

test("the guide's test passes without connections, secrets or tools", async () => {
  const { exitCode, all } = await runGuideTest();
  expect(exitCode, all).toBe(0);
  expect(all).toContain("pass 1");
});

test("mocks are refused in a program that Pulumi's engine runs", async () => {
  const { exitCode, all } = await runGuideTest({ PULUMI_NODEJS_ENGINE: "127.0.0.1:1" });
  expect(exitCode).toBe(1);
  expect(all).toContain("called pulumi.runtime.setMocks in a real run");
});
