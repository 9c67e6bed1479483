/**
 * `npm run setup -- <folder>`: installs this clone's phoebe in a folder of the user's repository,
 * or updates it there. The tarball is kept in that folder, so that `npm ci` works in every clone.
 */
import {
  existsSync,
  globSync,
  mkdtempSync,
  readFileSync,
  realpathSync,
  rmSync,
  writeFileSync,
} from "node:fs";
import { tmpdir } from "node:os";
import { join, relative, resolve } from "node:path";
import { execa } from "execa";
import { formatNextSteps } from "../cli/next-steps.ts";
import { runCommand } from "../cli/run-command.ts";
import { abortOnSignals } from "../lib/clients/system.ts";
import { assertProjectFits } from "../lib/setup/project.ts";
import { UserError } from "../lib/util/errors.ts";
import { addIgnorePatterns, explainFailure, makeFolder } from "../lib/util/files.ts";
import { isIgnored, isInside } from "../lib/util/git.ts";
import { packageRoot } from "../lib/util/paths.ts";
import { sha256 } from "../lib/util/strings.ts";
import manifest from "../package.json" with { type: "json" };

const usage = "Name a folder of your own repository, as in: npm run setup -- ../home-ops/talos";

/** Matches the tarballs that this script writes. */
const tarballPattern = `phoebe-*-${"[0-9a-f]".repeat(8)}.tgz`;

/** Stops npm after Ctrl-C, so that the temporary files are still removed. */
const interrupt = abortOnSignals();

async function setUp([target, ...rest]: readonly string[]): Promise<void> {
  if (!target || target.startsWith("-") || rest.length > 0) throw new UserError(usage);
  // npm runs a script in the clone's root, and INIT_CWD is where the user has typed the command.
  const folder = resolve(process.env.INIT_CWD ?? "", target);
  if (isInside(packageRoot, folder))
    throw new UserError(`${target} is in phoebe's clone. ${usage}`);
  explainFailure(target, () => makeFolder(folder));
  assertProjectFits(folder);

  console.error("Building the package");
  const content = await pack();
  // Every build has the same version until a release. The digest makes npm notice an update.
  const tarball = `phoebe-${manifest.version}-${sha256(content).slice(0, 8)}.tgz`;
  console.error(`Installing it in ${target}`);
  await install(folder, tarball, content);

  console.log(`\nInstalled phoebe in ${target}. Commit ${tarball} with the other files.\n`);
  console.log(formatNextSteps(await nextCommands(target, folder)));
}

/** Builds the package, and returns its tarball. */
async function pack(): Promise<Buffer> {
  const temporary = mkdtempSync(join(tmpdir(), "phoebe-setup-"));
  try {
    // The build is a script, which the user's own npm settings may turn off.
    await npm(packageRoot, "pack", "--ignore-scripts=false", "--pack-destination", temporary);
    return readFileSync(join(temporary, `phoebe-${manifest.version}.tgz`));
  } finally {
    for (const built of [temporary, join(packageRoot, "dist")])
      rmSync(built, { recursive: true, force: true });
  }
}

/** Installs a tarball in a project. An earlier tarball is deleted only once that has worked. */
async function install(folder: string, tarball: string, content: Buffer): Promise<void> {
  const earlier = globSync(tarballPattern, { cwd: folder });
  if (!existsSync(join(folder, "package.json")))
    writeFileSync(join(folder, "package.json"), '{\n  "private": true,\n  "type": "module"\n}\n');
  addIgnorePatterns(folder, ["node_modules"]);
  if (isIgnored(folder, tarball)) addIgnorePatterns(folder, ["!/phoebe-*.tgz"]);
  writeFileSync(join(folder, tarball), content);

  await npm(folder, "install", "--ignore-scripts", "--no-audit", "--no-fund", `./${tarball}`);
  for (const name of earlier) if (name !== tarball) rmSync(join(folder, name));
}

/** Runs npm as if the user had typed the command in a folder, and returns its standard output. */
async function npm(cwd: string, ...args: string[]): Promise<string> {
  // `npm run` exports the clone's own npm settings, which do not belong in the user's project.
  const ofClone = /^npm_config_(local_prefix|save_exact|omit_lockfile_registry_resolved)$/;
  const env = Object.fromEntries(Object.entries(process.env).filter(([key]) => !ofClone.test(key)));
  const options = {
    cwd,
    env,
    extendEnv: false,
    cancelSignal: interrupt,
    reject: false,
    all: true,
  } as const;
  const { failed, all, stdout } = await execa("npm", args, options);
  interrupt.throwIfAborted();
  if (failed) throw new UserError(`${all}\n\nnpm ${args[0]} failed in ${cwd}.`);
  return stdout;
}

async function nextCommands(target: string, folder: string): Promise<string[]> {
  // In an npm workspace, the packages are above the project.
  const programs = join(
    relative(realpathSync(folder), await npm(folder, "prefix")),
    "node_modules/.bin",
  );
  const quoted = /^[\w./-]+$/.test(target) ? target : `'${target.replaceAll("'", `'\\''`)}'`;
  const enter = [`cd ${quoted}`, `export PATH="$PWD/${programs}:$PATH"`];
  if (globSync("Pulumi.*.yaml", { cwd: folder }).length > 0) return [...enter, "pulumi preview"];
  return [
    ...enter,
    "phoebe import <address of a control plane node>  # a running cluster",
    "phoebe init <addresses or network>               # or new machines",
  ];
}

await runCommand(() => setUp(process.argv.slice(2)));
