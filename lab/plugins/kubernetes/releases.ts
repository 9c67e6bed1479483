/** Helm releases, installed by the Go program in lab/tools/helm. */

import { execFileSync } from "node:child_process";
import { existsSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { isDeepStrictEqual } from "node:util";
import { parse } from "yaml";
import { argv } from "../../../lib/clients/arguments.ts";
import {
  decodeRevision,
  listRevisions,
  type ReleaseRef,
} from "../../../lib/clients/helm/revisions.ts";
import { runProgram } from "../../../lib/clients/process.ts";
import { type Change, NotReadyError, type State, signal, type Values } from "../plugin.ts";
import type { Cluster } from "./connect.ts";

/**
 * Returns the inputs for Pulumi to store. It takes the version from the chart archive, and drops
 * `compat`, an internal flag that the @pulumi/kubernetes SDK adds to every release.
 */
export function checkRelease({ compat, ...inputs }: Values): Values {
  return { ...inputs, version: readChartVersion(inputs.chart) };
}

/** Compares inputs with refreshed outputs. `ignoreChanges` is honoured only for the version. */
export function diffRelease(outputs: Values, inputs: Values, ignoreChanges: readonly string[]) {
  if (!contains(outputs.values, inputs.values)) return "values";
  const isSame = ignoreChanges.includes("version") || outputs.version === inputs.version;
  return isSame ? undefined : "version";
}

/** Installs or upgrades a release. @throws {NotReadyError} If Helm recorded a failed revision. */
export async function applyRelease({ api, kubeconfig }: Cluster, { inputs, oldOutputs }: Change) {
  const { namespace, name } = inputs;
  const id = `${namespace}/${name}`;
  const exit = new AbortController();
  process.once("exit", () => exit.abort());
  // Imported lazily, to keep previews fast.
  const { helmProgram } = await import("../../tools.ts");

  try {
    await runProgram(helmProgram(), argv`release`, {
      inputs: [JSON.stringify({ ...inputs, update: oldOutputs !== undefined }), kubeconfig],
      timeout: 86_400,
      signal: AbortSignal.any([signal, exit.signal]),
    });
    return { id };
  } catch (error) {
    const message = `Helm release "${id}" failed: ${(error as Error).message}`;
    const revisions = await listRevisions(api, { namespace, name }).catch(() => []);
    throw revisions.length > 0 ? new NotReadyError(id, inputs, message) : new Error(message);
  }
}

/** Reads a release's newest revision. An import takes the version from the archive it finds. */
export async function readRelease(
  cluster: Cluster,
  release: ReleaseRef,
  old?: State,
): Promise<State | undefined> {
  const [newest] = await listRevisions(cluster.api, release);
  if (!newest) return undefined;

  const { chart, config = {} } = decodeRevision(newest);
  const { name, version } = chart.metadata;
  if (old) return { ...old, outputs: { ...old.outputs, version, values: config } };

  const archive = searchRepositories(cluster, name, version);
  const inputs = {
    ...release,
    chart: archive ?? name,
    version: archive ? readChartVersion(archive) : version,
    values: config,
    timeout: 0,
  };
  return { inputs, outputs: inputs };
}

/** Whether every declared value is live. A three-way merge ignores keys that others have added. */
function contains(live: unknown, declared: unknown): boolean {
  if (declared === undefined || declared === null) return true;
  if (typeof declared !== "object" || Array.isArray(declared))
    return isDeepStrictEqual(live, declared);
  return Object.entries(declared).every(([key, value]) => contains((live as Values)?.[key], value));
}

function readChartVersion(archive: string): string {
  const args = argv`-xzOf ${archive} --wildcards --no-wildcards-match-slash */Chart.yaml`;
  return parse(execFileSync("tar", args, { encoding: "utf8" })).version;
}

/**
 * Returns `<repository>/<chart>` for the first configured Helm repository that lists a chart
 * version. The search is needed because a release does not record where its chart came from.
 */
function searchRepositories({ helm }: Cluster, chart: string, version: string) {
  const { repositoryConfigPath = "", repositoryCache = "" } = helm;
  const readYaml = (path: string) => (existsSync(path) ? parse(readFileSync(path, "utf8")) : {});
  for (const { name } of readYaml(repositoryConfigPath).repositories ?? []) {
    const index = readYaml(join(repositoryCache, `${name}-index.yaml`));
    const entry = index.entries?.[chart]?.find((each: Values) => each.version === version);
    if (entry) return `${name}/${entry.name}`;
  }
  return undefined;
}
