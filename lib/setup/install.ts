/**
 * Installs the running version of phoebe in a project.
 *
 * Whatever the package's name is, the project's dependency is called `phoebe`. The user's program
 * and each step's command import that name, so they stay the same if the package is renamed.
 */
import { cpSync, existsSync, globSync, mkdtempDisposableSync, rmSync } from "node:fs";
import { dirname, join } from "node:path";
import { execa } from "execa";
import { UserError } from "../util/errors.ts";
import { addIgnorePatterns, makeFolder, writeAtomically } from "../util/files.ts";
import { isIgnored } from "../util/git.ts";
import { isSourceCheckout, packageRoot } from "../util/paths.ts";
import { readExternalFile } from "../util/reader.ts";
import { awaitAnswer } from "../util/slow-request.ts";
import { sha256 } from "../util/strings.ts";
import { assertProjectFits, type Manifest, readManifest, writeManifest } from "./project.ts";

/** The folder of phoebe's own `package.json`. */
const ownFolder = isSourceCheckout ? packageRoot : dirname(packageRoot);

/** Matches the tarballs that {@link installPhoebe} writes. */
const tarballPattern = `phoebe-*-${"[0-9a-f]".repeat(8)}.tgz`;

const dependsOn = ({ dependencies, devDependencies }: Manifest, name: string) =>
  name in { ...dependencies, ...devDependencies };

/** Whether a project depends on any version of phoebe, or is phoebe's own repository. */
export function hasPhoebe(root: string): boolean {
  const manifest = readManifest(root);
  return dependsOn(manifest, "phoebe") || manifest.bin?.phoebe !== undefined;
}

/**
 * Installs or updates phoebe with npm. A published package comes from the registry. Any other is
 * kept in the project as a tarball, so that `npm ci` works in every clone of the project.
 *
 * @returns The name of the tarball, if there is one.
 * @throws {UserError} If the folder cannot become a project, or npm fails or takes too long.
 */
export async function installPhoebe(root: string): Promise<string | undefined> {
  assertProjectFits(root);
  if (existsSync(join(root, "node_modules/.pnpm")))
    throw new UserError(
      `phoebe is installed with npm, which cannot read what pnpm has put into ${root}/node_modules. ` +
        "Delete that folder, and run the command again. Then run pnpm import to update pnpm's lockfile.",
    );
  const own = readManifest(ownFolder);
  addIgnorePatterns(root, ["node_modules"]);
  addPulumiSdk(root, own);

  const earlier = globSync(tarballPattern, { cwd: root });
  // Only the release workflow removes `private`. Until then, the name may belong to someone else.
  const tarball = own.private ? await writeTarball(root, own) : undefined;
  const source = tarball ? `file:${tarball}` : `npm:${own.name}@${own.version}`;
  const flags = ["--save", "--save-exact", "--ignore-scripts", "--no-audit", "--no-fund"];
  // Without a network, npm silently tries each dependency for more than a minute.
  const advice = "It needs to reach its registry, which you can check with npm ping.";
  const install = (signal: AbortSignal) =>
    npm(root, ["install", ...flags, `phoebe@${source}`], signal);
  const usualSeconds = 60;
  await awaitAnswer("npm", advice, install, usualSeconds);
  for (const name of earlier) if (name !== tarball) rmSync(join(root, name));
  return tarball;
}

/** Pulumi looks for its SDK from the project, where pnpm puts only direct dependencies. */
function addPulumiSdk(root: string, own: Manifest): void {
  const sdk = "@pulumi/pulumi";
  const manifest = readManifest(root);
  if (dependsOn(manifest, sdk)) return;
  const dependencies = { ...manifest.dependencies, [sdk]: own.dependencies?.[sdk] };
  writeManifest(root, { private: true, ...manifest, dependencies });
}

/** Packs phoebe into a project, and returns the tarball's name. */
async function writeTarball(root: string, own: Manifest): Promise<string> {
  const cache = join(root, "node_modules/.cache");
  makeFolder(cache);
  using staging = mkdtempDisposableSync(join(cache, "package-"));
  await (isSourceCheckout ? packClone(staging.path) : packInstalled(staging.path, own));
  const [packed = ""] = globSync("*.tgz", { cwd: staging.path });
  const content = readExternalFile(join(staging.path, packed));
  // Every build has the same version until a release. The digest makes npm notice an update.
  const tarball = `phoebe-${own.version}-${sha256(content).slice(0, 8)}.tgz`;
  if (isIgnored(root, tarball)) addIgnorePatterns(root, ["!/phoebe-*.tgz"]);
  writeAtomically(join(root, tarball), content);
  return tarball;
}

async function packClone(destination: string): Promise<void> {
  try {
    // The build is a script, which the user's own npm settings may turn off.
    await npm(ownFolder, ["pack", "--ignore-scripts=false", "--pack-destination", destination]);
  } finally {
    rmSync(join(ownFolder, "dist"), { recursive: true, force: true });
  }
}

/** Packs a copy without scripts, because npm 10 would try to build it despite --ignore-scripts. */
async function packInstalled(destination: string, own: Manifest): Promise<void> {
  const filter = (path: string) => path !== join(ownFolder, "node_modules");
  cpSync(ownFolder, destination, { recursive: true, filter });
  writeManifest(destination, { ...own, scripts: undefined });
  await npm(destination, ["pack", "--pack-destination", destination]);
}

/** Runs npm as if the user had typed the command in a folder. */
async function npm(cwd: string, args: string[], cancelSignal?: AbortSignal): Promise<void> {
  // `npm run` exports the clone's own npm settings, which do not belong in the user's project.
  const ofClone = /^npm_config_(local_prefix|omit_lockfile_registry_resolved)$/;
  const env = Object.fromEntries(Object.entries(process.env).filter(([key]) => !ofClone.test(key)));
  const result = await execa("npm", args, {
    cwd,
    env,
    extendEnv: false,
    reject: false,
    all: true,
    cancelSignal,
  });
  if (result.failed)
    throw new UserError(
      `${result.all || result.shortMessage}\n\nphoebe was not installed, because npm ${args[0]} ` +
        `failed in ${cwd}. Correct the problem above, and run the command again.`,
    );
}
