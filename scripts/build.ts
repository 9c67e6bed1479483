/**
 * Builds `dist/`, the content of the npm package. npm runs this for `npm pack` and when it installs
 * phoebe from git. Node.js does not run TypeScript under `node_modules`, so the code is compiled.
 */
import { rmSync } from "node:fs";
import { join } from "node:path";
import { execa } from "execa";
import { packageRoot } from "../lib/util/paths.ts";
import { writePackageFiles } from "./package-files.ts";

async function build(): Promise<void> {
  const dist = join(packageRoot, "dist");
  rmSync(dist, { recursive: true, force: true });
  const options = { cwd: packageRoot, preferLocal: true, stdio: "inherit" } as const;
  await execa("tsc", ["--project", "scripts/tsconfig.build.json"], options);
  await writePackageFiles(dist);
}

// `npm ci` and `npx --offline phoebe` in a checkout also run `prepare`, but need no build.
const { npm_command: command = "", npm_config_local_prefix: project } = process.env;
if (project !== packageRoot || !["ci", "install", "exec"].includes(command)) await build();
