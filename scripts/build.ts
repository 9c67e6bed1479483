/**
 * Builds `dist/`, the content of the npm package. npm runs this for `npm pack` and when it installs
 * phoebe from git. Node.js does not run TypeScript under `node_modules`, so the code is compiled.
 */
import { cpSync, globSync, rmSync } from "node:fs";
import { join } from "node:path";
import { execa } from "execa";
import { packageRoot } from "../lib/util/paths.ts";
import { bundleProgram } from "./bundle-program.ts";

const dist = join(packageRoot, "dist");

/** Files that are read at run time. They keep their paths. */
const assets = [
  "schemas",
  "lib/util/*.mjs",
  // The templates of `phoebe init` and `phoebe integrate`.
  "apps",
  "cli/renovate.json",
  ".github/workflows/{preview,upgrade}.yaml",
];

async function build(): Promise<void> {
  rmSync(dist, { recursive: true, force: true });
  const options = { cwd: packageRoot, preferLocal: true, stdio: "inherit" } as const;
  await execa("tsc", ["--project", "scripts/tsconfig.build.json"], options);
  await bundleProgram(dist);

  const copy = (from: string, to = from) =>
    cpSync(join(packageRoot, from), join(dist, to), { recursive: true });
  for (const path of globSync(assets, { cwd: packageRoot })) copy(path);
  // Bundle the generated Talos SDK, which is not published. In dist/node_modules it cannot conflict
  // with a Talos SDK that the user has installed.
  copy("sdks/talos", "node_modules/@pulumiverse/talos");
}

// `npm ci` and `npx --offline phoebe` in a checkout also run `prepare`, but need no build.
const { npm_command: command = "", npm_config_local_prefix: project } = process.env;
if (project !== packageRoot || !["ci", "install", "exec"].includes(command)) await build();
