/** `phoebe import`: writes a stack for a running cluster, without changing its nodes. */

import { existsSync, readdirSync, statSync } from "node:fs";
import { join } from "node:path";
import { httpFetch } from "../../lib/clients/net/http.ts";
import { runProgram } from "../../lib/clients/process.ts";
import { checkTools } from "../../lib/config/check-tools.ts";
import { hostnamePattern } from "../../lib/config/schema.ts";
import { pathOf } from "../../lib/machine-config/lookup.ts";
import { clusterNameOf, type FoundConfig, readConfigs } from "../../lib/setup/import/read.ts";
import { importStack } from "../../lib/setup/import/stack.ts";
import { inspectTarget } from "../../lib/setup/import/target.ts";
import { writeStack } from "../../lib/setup/import/write.ts";
import { fluxApps } from "../../lib/setup/new-apps.ts";
import { proposeHealthChecks } from "../../lib/setup/tuppr.ts";
import { UserError } from "../../lib/util/errors.ts";
import { explainFailure, readArgument } from "../../lib/util/files.ts";
import { projectRoot } from "../../lib/util/paths.ts";
import { parseDocuments } from "../../lib/util/yaml.ts";
import { exitCodes } from "../exit-codes.ts";
import { type Findings, readCluster } from "./cluster.ts";
import { connectReader } from "./connect.ts";
import { appsNotes, formatReport } from "./report.ts";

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
  /** A SOPS file whose values are treated as secrets wherever they appear in the configs. */
  encrypted?: string;
}

/**
 * Writes the stack, and returns an exit code that says whether it reproduces the configs.
 *
 * @param sources - Either nodes' addresses, or machine config files and folders.
 */
export async function importCluster(sources: string[], options: Options): Promise<number> {
  await checkTools(options.encrypted ? ["talosctl", "sops"] : ["talosctl"]);
  const areFiles = sources.some((path) => existsSync(path) || /\/|\.ya?ml$/.test(path));
  const findings = areFiles
    ? readFiles(sources)
    : await readCluster(connectReader(options.talosconfig), sources, options);
  const source = await readConfigs(findings.configs);
  const name = options.stack ?? clusterNameOf(source);
  if (!hostnamePattern.test(name))
    throw new UserError("Name the stack with lowercase letters, digits and dashes: --stack <name>");
  const target = await inspectTarget(projectRoot, name, source.bundle.cluster.id);

  const imported = await importStack(name, source, {
    addresses: options.address,
    installDisks: options.installDisk,
    talosVersion: options.talosVersion,
    kubernetesVersion: options.kubernetesVersion,
    imageFactoryUrl: options.imageFactory,
    secrets: options.encrypted ? await decryptValues(options.encrypted) : [],
    download,
  });
  const isNew = target === "new";
  const flux = isNew ? fluxApps(projectRoot, name) : undefined;
  const needsCni = isNew && !imported.talosDeploysNetwork && !flux?.hasCni;
  const ciliumRelease = needsCni ? findings.ciliumRelease : undefined;
  const files = new Map([...imported.files, ...(flux?.files ?? [])]);
  const tuppr = isNew ? await proposeHealthChecks(projectRoot, name) : undefined;
  const checks = tuppr?.healthChecks.length ? { healthChecks: tuppr.healthChecks } : {};
  writeStack(
    projectRoot,
    name,
    { ...imported, stack: { ...imported.stack, ...checks }, files },
    target,
    ciliumRelease,
  );

  const notes = [
    ...findings.notes,
    ...(tuppr?.notes ?? []),
    ...(flux ? appsNotes(name, flux, ciliumRelease) : []),
  ];
  console.log(formatReport(name, imported, notes));
  return imported.differences.size > 0 ? exitCodes.different : exitCodes.success;
}

const fileImportNote = {
  path: "assumed",
  detail:
    "these are all the nodes, they are amd64, and they run the Talos version, schematic and " +
    "platform of their configs' installer images. Importing from a node's address checks that",
};

function readFiles(paths: readonly string[]): Findings {
  return { configs: paths.flatMap(readPath), notes: [fileImportNote] };
}

/** Finds the key that every machine config has, in YAML, in JSON, or in YAML within a string. */
const machineSection = new RegExp(
  String.raw`(^|\\n|[\s"])${pathOf("machineSection", "legacy")}"?:`,
);

function readPath(path: string): FoundConfig[] {
  if (!existsSync(path)) throw new UserError(`${path} does not exist.`);
  const read = (source: string) => ({ source, text: readArgument(source) });
  if (!statSync(path).isDirectory()) return [read(path)];

  const configs = explainFailure(path, () => readdirSync(path))
    .filter((file) => /^[^.].*\.ya?ml$/.test(file))
    .sort()
    .map((file) => read(join(path, file)))
    // The folder may also hold a talosconfig or a secrets file.
    .filter(({ text }) => machineSection.test(text));
  if (configs.length === 0) throw new UserError(`${path} contains no machine configs.`);
  return configs;
}

async function download(url: string): Promise<string | undefined> {
  try {
    const response = await httpFetch(url, { signal: AbortSignal.timeout(10_000) });
    const text = await response.text();
    return response.ok ? text : undefined;
  } catch {
    return undefined;
  }
}

/** Returns every value of a SOPS file. They are never written to disk. */
async function decryptValues(file: string): Promise<string[]> {
  const leavesOf = (value: unknown): string[] => {
    if (!value) return [];
    return typeof value === "object" ? Object.values(value).flatMap(leavesOf) : [String(value)];
  };
  const text = await runProgram("sops", ["--decrypt", file]);
  return parseDocuments(file, text, { secret: true }).flatMap(({ content }) => leavesOf(content));
}
