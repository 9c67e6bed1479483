import { readdirSync, statSync } from "node:fs";
import { join } from "node:path";
import { execa } from "execa";
import { writeScript } from "../../../lab/shell.ts";
import { packageScript } from "../../../lib/util/paths.ts";
import { project } from "../../support/project.ts";

const pretend = (platform: string) => `
  import fs from "node:fs";
  import { syncBuiltinESMExports } from "node:module";
  Object.defineProperty(process, "platform", { value: "${platform}" });
  for (const name of ["readFileSync", "readlinkSync"]) {
    const read = fs[name];
    fs[name] = (path, ...rest) => read(String(path).startsWith("/proc/") ? "/missing" : path, ...rest);
  }
  syncBuiltinESMExports();`;

export const load = (path: string) => `await import(${JSON.stringify(packageScript(path))})`;

/** Creates a computer whose PATH begins with these shell scripts. */
export function computer(programs: Record<string, string[]> = {}, platform = "darwin") {
  const root = project({ "system.mjs": pretend(platform), "tmp/.keep": "" });
  for (const [name, lines] of Object.entries(programs)) writeScript(join(root, name), lines);
  const args = (script: string) => ["--import=./system.mjs", "--input-type=module", "-e", script];
  const env = { PATH: `${root}:${process.env.PATH}`, TMPDIR: join(root, "tmp") };
  const options = { cwd: root, env, reject: false };
  return {
    root,
    args,
    options,
    run: (script: string) => execa(process.execPath, args(script), options),
    temporaryFiles: () =>
      readdirSync(env.TMPDIR, { recursive: true, encoding: "utf8" })
        .filter((name) => name !== ".keep")
        .map((name) => statSync(join(env.TMPDIR, name))),
  };
}
