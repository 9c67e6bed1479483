/**
 * The Helm commands that work on charts. They use the user's registry and repository logins, and do
 * not contact a cluster.
 */

import { mkdtempDisposableSync, mkdtempSync, readdirSync, readFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { type Arguments, argv } from "../arguments.ts";
import { ProgramError, runProgram } from "../process.ts";
import type { InstallOptions } from "./install.ts";

/** One version of a chart in a repository or registry. */
export interface ChartAddress {
  /** `https://…`, or `oci://…` without the chart's name. */
  readonly repository: string;
  readonly chart: string;
  readonly version: string;
  /** The digest of the OCI manifest. It takes precedence over the version, and needs Helm 3.17. */
  readonly manifestDigest?: string;
}

/** The arguments of `helm template`. */
export interface HelmTemplate {
  readonly namespace: string;
  readonly name: string;
  /** The path of the chart archive. */
  readonly chart: string;
  readonly values: Record<string, unknown>;
  readonly kubernetesVersion: string;
  /** What templates see as `.Capabilities.APIVersions`. */
  readonly apiVersions: readonly string[];
  readonly withHooks?: boolean;
  readonly options?: Pick<InstallOptions, "skipSchemaValidation">;
}

const timeoutSeconds = 300;

/** Downloads a chart archive, and checks that Helm can load it. */
export async function pullChart(address: ChartAddress, signal?: AbortSignal): Promise<Buffer> {
  using folder = mkdtempDisposableSync(join(tmpdir(), "phoebe-chart-"));
  const source = address.repository.startsWith("oci://")
    ? registryArguments(address)
    : await repositoryArguments(address, folder.path, signal);
  const destination = mkdtempSync(join(folder.path, "archive-"));
  await runProgram("helm", argv`pull ${source} --destination=${destination}`, {
    timeout: timeoutSeconds,
    signal,
  });

  const archive = join(destination, readdirSync(destination)[0] ?? "");
  await runProgram("helm", argv`show chart ${archive}`);
  return readFileSync(archive);
}

function registryArguments({
  repository,
  chart,
  version,
  manifestDigest,
}: ChartAddress): Arguments {
  const url = `${repository}/${chart}`;
  // Like Docker, expect no TLS from a registry on this computer.
  const isLocal = /^(localhost|127(\.\d+){3})$/.test(URL.parse(url)?.hostname ?? "");
  const reference = manifestDigest ? `${url}@${manifestDigest}` : argv`${url} --version=${version}`;
  return argv`${reference} ${isLocal && argv`--plain-http`}`;
}

/**
 * Returns the `helm pull` arguments for a chart in an HTTP repository. If the user has added the
 * repository with `helm repo add`, they refer to it by name, because only then does Helm use the
 * saved credentials.
 */
async function repositoryArguments(address: ChartAddress, folder: string, signal?: AbortSignal) {
  const { repository, chart, version } = address;
  const cache = argv`--repository-cache=${folder}`;
  const common = argv`--version=${version} ${cache}`;
  const added = (await listRepositories()).find(
    ({ url }) => url.replace(/\/+$/, "") === repository,
  );
  if (!added)
    return argv`${chart} --repo=${repository} --repository-config=${folder}/none.yaml ${common}`;

  await runProgram("helm", argv`repo update ${added.name} ${cache}`, {
    timeout: timeoutSeconds,
    signal,
  });
  return argv`${added.name}/${chart} ${common}`;
}

async function listRepositories(): Promise<{ name: string; url: string }[]> {
  try {
    return JSON.parse(await runProgram("helm", argv`repo list --output=json`));
  } catch (error) {
    if (error instanceof ProgramError && error.message.includes("no repositories")) return [];
    throw error;
  }
}

/** Whether a chart or any subchart, enabled or not, has files in `crds/`. */
export async function hasCrdFiles(chart: string): Promise<boolean> {
  return (await runProgram("helm", argv`show crds ${chart}`)).trim() !== "";
}

/** Returns the version in a chart's Chart.yaml. */
export async function readChartVersion(chart: string): Promise<string | undefined> {
  return /^version: "?([^"\s]+)/m.exec(await runProgram("helm", argv`show chart ${chart}`))?.[1];
}

/** Renders a chart with its `crds/`. The result may contain Secrets. */
export async function renderChart(release: HelmTemplate, signal?: AbortSignal): Promise<string> {
  const flags = [
    argv`--namespace=${release.namespace} --kube-version=${release.kubernetesVersion}`,
    release.apiVersions.map((version) => argv`--api-versions=${version}`),
    argv`--include-crds`,
    !release.withHooks && argv`--no-hooks`,
    release.options?.skipSchemaValidation && argv`--skip-schema-validation`,
    argv`--values=-`,
  ];
  const inputs = [JSON.stringify(release.values)];
  return runProgram("helm", argv`template ${release.name} ${release.chart} ${flags}`, {
    inputs,
    timeout: timeoutSeconds,
    signal,
  });
}
