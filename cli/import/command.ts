/** `phoebe import`: writes a stack for a running cluster, without changing its nodes. */

import { existsSync } from "node:fs";
import { join } from "node:path";
import { httpFetch } from "../../lib/clients/net/http.ts";
import { Repository } from "../../lib/config/apps/flux/repository.ts";
import { checkTools } from "../../lib/config/check-tools.ts";
import { type Node, secretsSourceOf } from "../../lib/config/schema.ts";
import { patchSecretsFile, privateValuesOf } from "../../lib/config/secrets/bundle.ts";
import { readStackFile, stackFiles } from "../../lib/config/settings.ts";
import { importApps } from "../../lib/setup/import/apps.ts";
import { groupsIn } from "../../lib/setup/import/groups.ts";
import type { Note } from "../../lib/setup/import/notes.ts";
import {
  countLostComments,
  findOldFiles,
  findOwnPatches,
  isAmong,
  listReusableFiles,
  withCopiedFiles,
} from "../../lib/setup/import/old-files.ts";
import { encryptPatchSecrets } from "../../lib/setup/import/patch-secrets.ts";
import { clusterNameOf, type ImportSource, readConfigs } from "../../lib/setup/import/read.ts";
import { findSharing } from "../../lib/setup/import/shared-patches.ts";
import { importStack } from "../../lib/setup/import/stack.ts";
import { readTalconfig } from "../../lib/setup/import/talconfig.ts";
import { inspectTarget } from "../../lib/setup/import/target.ts";
import { writeStack } from "../../lib/setup/import/write.ts";
import { findTupprFiles, importTuppr } from "../../lib/setup/tuppr.ts";
import { UserError } from "../../lib/util/errors.ts";
import { writeAtomically } from "../../lib/util/files.ts";
import { listFiles } from "../../lib/util/git.ts";
import { projectRoot } from "../../lib/util/paths.ts";
import { redact } from "../../lib/util/redact.ts";
import { dnsLabel } from "../../lib/util/strings.ts";
import { exitCodes } from "../exit-codes.ts";
import { installIfMissing } from "../install.ts";
import { createStack, formatNextSteps } from "../next-steps.ts";
import { printToStderr } from "../print.ts";
import { type Findings, readCluster } from "./cluster.ts";
import { readConfigFiles } from "./config-files.ts";
import { connectReader } from "./connect.ts";
import { explainUnusedFlux, findManualSteps } from "./manual-steps.ts";
import { formatRebuildFile, formatReport, notesOfRebuild } from "./report.ts";
import { readSecrets } from "./secrets.ts";
import { verifyStack } from "./verify.ts";

interface Options {
  stack?: string;
  talosconfig?: string;
  /** Imports only the named nodes, instead of the whole cluster. */
  only?: boolean;
  address?: Map<string, string>;
  installDisk?: Map<string, string>;
  talosVersion?: string;
  kubernetesVersion?: string;
  imageFactory?: string;
  /** The folder that Flux syncs for this cluster. */
  fluxPath?: string;
  /** A further SOPS file whose values stay secret. False looks for such values in no file. */
  encrypted?: string | false;
}

/** Refuses options that are unsupported, or that need a tool which is missing. */
async function checkOptions(options: Options): Promise<void> {
  if (options.imageFactory?.includes("@"))
    throw new UserError("--image-factory: phoebe does not support an Image Factory with a login.");
  await checkTools(options.encrypted ? ["talosctl", "sops"] : ["talosctl"]);
}

/**
 * Writes the stack, and returns an exit code that says whether it reproduces the configs.
 *
 * @param sources - Either nodes' addresses, or machine config files and folders.
 */
export async function importCluster(sources: string[], options: Options): Promise<number> {
  await checkOptions(options);
  const areFiles = sources.some((path) => existsSync(path) || /\/|\.ya?ml$/i.test(path));
  const findings = areFiles
    ? readConfigFiles(sources)
    : await readCluster(connectReader(options.talosconfig), sources, options);
  const source = await readConfigs(findings.configs);
  const name = options.stack ?? clusterNameOf(source);
  if (!dnsLabel.test(name))
    throw new UserError("Name the stack with lowercase letters, digits and dashes: --stack <name>");
  const target = await inspectTarget(projectRoot, name, source.bundle.cluster.id);

  const isNew = target === "new";
  const previous = isNew ? {} : readStackFile(projectRoot, `Pulumi.${name}.yaml`);
  const repository = new Repository(projectRoot);
  const used = pathsOfOtherStacks(name);
  const oldFiles = findOldFiles(projectRoot, clusterNameOf(source), used);
  const sharing = findSharing(repository, oldFiles, pathsIn(previous));
  const repositoryFiles = new Map([
    ...listReusableFiles(repository, name, oldFiles),
    ...sharing.files,
  ]);
  const around = { root: projectRoot, name, files: repositoryFiles, oldFiles, used };
  const { privateFiles, keys, notes } = await readSecrets(repository, around, source, {
    declared: isNew ? undefined : secretsSourceOf(previous),
    encrypted: options.encrypted,
  });
  const secrets = privateFiles.flatMap(({ values }) => values);
  const imported = await importStack(name, source, {
    addresses: options.address,
    installDisks: options.installDisk,
    talosVersion: options.talosVersion,
    kubernetesVersion: options.kubernetesVersion,
    imageFactoryUrl: options.imageFactory,
    groups: groupsIn((previous.nodes ?? []) as Node[]),
    secrets,
    plaintexts: new Map(privateFiles.flatMap(({ plaintexts }) => plaintexts)),
    repositoryFiles,
    oldFiles,
    sharedSources: sharing.sources,
    ownPatches: sharing.existing ?? findOwnPatches(projectRoot, oldFiles),
    talconfig: readTalconfig(oldFiles, repositoryFiles, (text) =>
      printToStderr(`Warning: ${text}`),
    ),
    download,
  });
  const preparation = await installIfMissing(projectRoot);
  const added = isNew
    ? await proposeAdditions(name, source, { ...findings, secrets }, options.fluxPath)
    : { settings: {}, files: [], summary: [], notes: [], rebuildNotes: [] };
  const stack: Record<string, unknown> = {
    ...imported.stack,
    ...added.settings,
    secrets: keys.source,
  };
  const stored = await encryptPatchSecrets(
    projectRoot,
    name,
    imported.values,
    privateFiles,
    keys.source,
  );
  const files = new Map([...imported.files, ...added.files, ...stored.files, ...keys.files]);
  const bundle = keys.plaintext ?? source.bundle;
  writeStack(
    projectRoot,
    name,
    { ...imported, stack, files, bundle, values: stored.ignored },
    target,
  );

  const verified = await verifyStack(name, imported, target);
  // Only the cluster knows whether tuppr runs. If it was not asked, the repository is the evidence.
  const tuppr = areFiles || options.only ? findTupprFiles(projectRoot, name) : [];
  const unread = withCopiedFiles(oldFiles, imported.reusedFiles).filter(
    (path) => !isAmong(pathsIn(stack), path),
  );
  const ending = {
    notes: [
      ...findings.notes,
      ...tuppr,
      ...notes,
      ...added.notes,
      ...stored.notes,
      ...findIgnored(name, files),
    ],
    releases: added.summary,
    rebuild: verified.rebuild.verdict,
    rebuildFile: isNew ? writeRebuildFile(name, verified, added.rebuildNotes) : undefined,
    oldFiles: unread,
    lostComments: countLostComments(unread, repositoryFiles, files.values()),
    keyFiles: listKeyFiles(name, isNew && keys.plaintext !== undefined, stored.ignored.size > 0),
  };
  console.log(formatReport(name, imported, ending));
  console.log(`\n${formatNextSteps([...preparation, ...createStack(projectRoot, name)])}`);
  if (imported.missingSchematics.length > 0) return exitCodes.error;
  return imported.differences.size > 0 ? exitCodes.different : exitCodes.success;
}

/** Returns what only a new stack gets, and the user maintains: apps and health checks. */
async function proposeAdditions(
  name: string,
  source: ImportSource,
  { secrets, ...findings }: Findings & { secrets: readonly string[] },
  fluxPath: string | undefined,
) {
  const apps = importApps(projectRoot, name, {
    config: source.primary.documents,
    cni: findings.cni,
    coreDns: findings.coreDns,
    fluxPath,
    secrets: [...secrets, ...privateValuesOf(source.bundle)],
  });
  const { settings, notes } = await importTuppr(projectRoot, name, findings.tuppr);
  return {
    settings,
    files: apps.files,
    summary: apps.summary,
    notes: [...notes, ...apps.notes],
    rebuildNotes: [...apps.rebuildNotes, ...findManualSteps(projectRoot, findings.runsArgoCd)],
  };
}

/** Writes what a rebuild of a new stack still needs, and returns the file's path. */
function writeRebuildFile(
  name: string,
  { rebuild, notes: invalidApps }: Awaited<ReturnType<typeof verifyStack>>,
  proposed: readonly Note[],
): string | undefined {
  const hasNoApps = rebuild.verdict === "nodes-only" && invalidApps.length === 0;
  const unusedFlux = hasNoApps ? explainUnusedFlux(projectRoot) : [];
  const notes = [...invalidApps, ...proposed, ...unusedFlux, ...notesOfRebuild(rebuild)];
  if (notes.length === 0) return undefined;
  const file = `stacks/${name}/REBUILD.md`;
  // The file is committed, and a finding may quote Helm.
  writeAtomically(join(projectRoot, file), redact(formatRebuildFile(name, notes)));
  return file;
}

/** Lists the files that the import has written secrets to in plain text. */
const listKeyFiles = (name: string, hasBundle: boolean, hasValues: boolean) => [
  ...(hasBundle ? [`stacks/${name}/talsecret.yaml`] : []),
  ...(hasValues ? [`stacks/${name}/${patchSecretsFile}`] : []),
];

/** Finds the files that belong in git, but match one of the user's patterns, such as `*secret*`. */
function findIgnored(name: string, files: ReadonlyMap<string, string>): Note[] {
  const paths = [...files.keys()].map((file) => `stacks/${name}/${file}`);
  const detail = "is needed in every clone, but git ignores it. Add it with git add --force";
  return listFiles(
    projectRoot,
    "--others",
    "--ignored",
    "--exclude-standard",
    "--",
    `Pulumi.${name}.yaml`,
    ...paths,
  ).map((path) => ({ path, detail }));
}

/** Lists the patches, schematics and secrets file in a stack's settings. */
function pathsIn({ patches, schematic, secrets, nodes }: Record<string, unknown>): string[] {
  const ofNodes = Array.isArray(nodes) ? nodes.map((node) => node?.schematic) : [];
  return [patches, schematic, secrets, ofNodes].flat().filter((path) => typeof path === "string");
}

const pathsOfOtherStacks = (name: string) =>
  [...stackFiles(projectRoot)]
    .filter(([other]) => other !== name)
    .flatMap(([, file]) => pathsIn(readStackFile(projectRoot, file)));

async function download(url: string): Promise<string | undefined> {
  try {
    const response = await httpFetch(url, { signal: AbortSignal.timeout(10_000) });
    const text = await response.text();
    return response.ok ? text : undefined;
  } catch {
    return undefined;
  }
}
