/**
 * Builds `dist/`, the content of the npm package. npm runs this for `npm pack` and when it installs
 * phoebe from git. Node.js does not run TypeScript under `node_modules`, so the code is compiled.
 *
 * For a release, `RELEASE_DIR` holds the Talos machine simulator (`machines-linux-<arch>`), and
 * `RELEASE_URL` is where those files will be published. The package then pins their checksums.
 */
import { createHash } from "node:crypto";
import { cpSync, globSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { execa } from "execa";
import { type SimulatorManifest, simulatorManifest, simulatorSources } from "../lab/simulator.ts";
import { packageRoot } from "../lib/util/paths.ts";
import { bundleProgram } from "./bundle-program.ts";

const dist = join(packageRoot, "dist");

/** Files that are read at run time. They keep their paths. */
const assets = [
  "schemas",
  "lib/util/*.mjs",
  "lab/{charts,tools,go.work.sum}",
  // `phoebe init` takes its templates and default versions from these.
  "apps",
  "Pulumi.lab.yaml",
  ".github/{renovate.json,workflows/preview.yaml,workflows/upgrade.yaml}",
];

function digestOf(paths: readonly string[]): string {
  const hash = createHash("sha256");
  for (const path of paths) hash.update(readFileSync(path));
  return hash.digest("hex");
}

function describeSimulator(): SimulatorManifest {
  const version = digestOf(simulatorSources().map((file) => join(packageRoot, file))).slice(0, 12);
  const { RELEASE_DIR: folder, RELEASE_URL: url } = process.env;
  if (!folder || !url) return { version, downloads: [] };

  const downloads = globSync("machines-linux-*", { cwd: folder }).map((name) => ({
    url: `${url}/${name}`,
    sha256: digestOf([join(folder, name)]),
  }));
  if (downloads.length === 0) throw new Error(`${folder} has no machines-linux-<arch> file`);
  return { version, downloads };
}

async function build(): Promise<void> {
  rmSync(dist, { recursive: true, force: true });
  const options = { cwd: packageRoot, preferLocal: true, stdio: "inherit" } as const;
  await execa("tsc", ["--project", "scripts/tsconfig.build.json"], options);
  await bundleProgram(dist);

  const copy = (from: string, to = from) =>
    cpSync(join(packageRoot, from), join(dist, to), { recursive: true });
  for (const path of [...globSync(assets, { cwd: packageRoot }), ...simulatorSources()]) copy(path);
  // Bundle the generated Talos SDK, which is not published. In dist/node_modules it cannot conflict
  // with a Talos SDK that the user has installed.
  copy("sdks/talos", "node_modules/@pulumiverse/talos");
  writeFileSync(join(dist, simulatorManifest), JSON.stringify(describeSimulator(), undefined, 2));
}

// `npm ci` and `npx --offline phoebe` in a checkout also run `prepare`, but need no build.
const { npm_command: command = "", npm_config_local_prefix: project } = process.env;
if (project !== packageRoot || !["ci", "install", "exec"].includes(command)) await build();
