/**
 * The rebuild check: whether a stack's files could bring up a new cluster. It needs Helm and the
 * charts, but no cluster and no secrets.
 */

import pMap from "p-map";
import { readChartVersion } from "../../clients/helm/charts.ts";
import { findTool, notInstalled } from "../../clients/tools.ts";
import { fetchChart, resolveChart, WrongChartError } from "../../config/apps/charts.ts";
import type { Release } from "../../config/apps/types.ts";
import { listByFile } from "../../config/apps/unevaluated.ts";
import { overrideFor, withCheckName } from "../../config/checks.ts";
import type { Stack } from "../../config/load.ts";
import { hasOverride, permanentOverrideAdvice } from "../../config/overrides.ts";
import { installsCni } from "../../machine-config/addons.ts";
import { isKnownKind } from "../../machine-config/lookup.ts";
import { type Documents, kindInKey } from "../../machine-config/read.ts";
import { orUnknown } from "../../rollout/model/wait.ts";
import { UserError } from "../../util/errors.ts";
import { CommittedFileError } from "../../util/git.ts";
import { isSameVersion } from "../values.ts";
import { checkCni } from "./cni.ts";
import { checkKubeProxy, checkPools } from "./cni-settings.ts";
import { errorInRelease, type Finding, warning } from "./finding.ts";
import { checkDns, checkGitOps } from "./handover.ts";
import {
  checkCapabilities,
  checkGatewayApi,
  checkKinds,
  checkNamespaces,
  checkSecrets,
} from "./prerequisites.ts";
import { type Chart, controlPlaneConfig, renderSources, type Source } from "./sources.ts";

/** The result of the rebuild check. */
export interface Rebuild {
  /**
   * `fails` if there is an error, and otherwise `unchecked` if something could not be read.
   * `nodes-only` if the stack has no apps. A check that `passes` may have warnings.
   */
  readonly verdict: "passes" | "fails" | "unchecked" | "nodes-only";
  /** One line that explains the verdict. */
  readonly summary: string;
  /** Errors first. */
  readonly findings: readonly Finding[];
}

/** How long all downloads together may take, so that a silent network only delays the verdict. */
const downloadSeconds = 120;

/**
 * Renders a stack's releases and manifests in install order, and reports what a new cluster would
 * lack. It downloads the charts that are not cached.
 *
 * @param root - The folder of `Pulumi.yaml`.
 */
export async function checkRebuild(root: string, stack: Stack): Promise<Rebuild> {
  const charts = await fetchAll(root, stack);
  const sources = await renderSources(stack, charts);
  const config = controlPlaneConfig(stack);
  const cni = [
    ...checkCni(config, sources),
    ...checkPools(stack, sources),
    ...checkKubeProxy(config, sources),
  ];
  if (managesOnlyNodes(stack) && cni.every(({ severity }) => severity !== "error"))
    return { verdict: "nodes-only", summary: describeNodesOnly(stack), findings: [] };

  // The other checks would miss what those parts provide, and so report mostly their consequences.
  const unevaluated = checkEvaluated(stack).map((finding) => downgradeIfAllowed(stack, finding));
  if (unevaluated.some(({ severity }) => severity === "error")) return conclude(unevaluated);

  const findings = [
    ...unevaluated,
    ...checkReleases(stack, sources),
    ...(await checkDigests(charts)),
    ...cni,
    ...checkKinds(stack, sources),
    ...checkGatewayApi(sources),
    ...checkCapabilities(stack, sources),
    ...checkNamespaces(stack, sources),
    ...checkSecrets(stack, sources),
    ...checkDns(config, sources),
    ...checkGitOps(sources),
    ...checkDocumentKinds(config),
  ];
  return conclude(findings.map((finding) => downgradeIfAllowed(stack, finding)));
}

/** Returns what `phoebe validate` can say about a rebuild without Helm or the network. */
export async function checkRebuildOffline(
  stack: Stack,
): Promise<{ note?: string; warnings: string[] }> {
  if (managesOnlyNodes(stack)) return { note: describeNodesOnly(stack), warnings: [] };
  // What cannot be evaluated has its own warning, and may be the CNI.
  if (stack.unevaluated.length > 0 || hasOverride(stack, overrideFor("rebuild-cni")))
    return { warnings: [] };
  const findings = checkCni(controlPlaneConfig(stack), await renderSources(stack, new Map()));
  return { warnings: findings.map(({ path, detail }) => `${path}: ${detail}`) };
}

const managesOnlyNodes = ({ releases, incompleteReleases, unevaluated, manifests }: Stack) =>
  releases.length + incompleteReleases.length + unevaluated.length + manifests.length === 0;

function describeNodesOnly(stack: Stack): string {
  const missing = installsCni(controlPlaneConfig(stack)) ? "your apps" : "the CNI and your apps";
  return `This stack manages only the nodes. After a rebuild, install ${missing} yourself.`;
}

/** Returns the chart of each release, or why there is none. */
export async function fetchAll(root: string, stack: Stack): Promise<Map<Release, Chart>> {
  const signal = AbortSignal.timeout(downloadSeconds * 1000);
  const fetchOne = async (release: Release): Promise<Chart> => {
    if (!findTool("helm")) return { state: "unknown", reason: notInstalled("helm") };
    try {
      return { path: await fetchChart(root, resolveChart(stack, release), signal) };
    } catch (error) {
      if (signal.aborted)
        return { state: "unknown", reason: `no chart after ${downloadSeconds} s` };
      if (!(error instanceof UserError) || error instanceof CommittedFileError) throw error;
      const state = error instanceof WrongChartError ? "broken" : "unknown";
      return { state, reason: error.message.replace(/\s*\n\s*/g, ": ") };
    }
  };
  const fetchEntry = async (release: Release) => [release, await fetchOne(release)] as const;
  return new Map(await pMap(stack.releases, fetchEntry, { concurrency: 4 }));
}

const checkEvaluated = ({ unevaluated }: Stack): Finding[] =>
  listByFile(unevaluated).map(({ file, subject, cause }) => ({
    severity: "error",
    check: "unevaluated-app",
    subject,
    path: file,
    detail: `cannot be evaluated: ${cause}`,
  }));

function checkReleases({ incompleteReleases }: Stack, sources: readonly Source[]): Finding[] {
  const incomplete = incompleteReleases.map(
    (release): Finding => errorInRelease("rebuild-chart", release, release.problem),
  );
  const unrendered = sources.flatMap((source): Finding[] => {
    if (source.type !== "release" || source.state === "known") return [];
    const problem = { path: source.name, detail: source.reason };
    return source.state === "broken"
      ? [errorInRelease("rebuild-chart", source.release, problem)]
      : [{ severity: "unchecked", ...problem }];
  });
  return [...incomplete, ...unrendered];
}

/**
 * Reports a digest that selects another version than the tag beside it. Like Flux, phoebe installs
 * the digest's chart. But a plan judges the CNI by its declared version (rollout/plan/cilium.ts).
 */
async function checkDigests(charts: ReadonlyMap<Release, Chart>): Promise<Finding[]> {
  const check = async ([release, chart]: [Release, Chart]): Promise<Finding[]> => {
    if (!release.manifestDigest || "state" in chart) return [];
    // A chart that Helm cannot read does not render either, which has its own finding.
    const version = await orUnknown(readChartVersion(chart.path));
    if (!version || isSameVersion(version, release.version)) return [];
    const path = release.folder;
    const detail =
      `its digest selects version ${version} of the chart, although its tag says ` +
      `${release.version}. Update the digest, or correct the tag`;
    return [
      release.cni
        ? errorInRelease("rebuild-chart", release, { path, detail })
        : warning(path, detail),
    ];
  };
  return (await pMap(charts, check, { concurrency: 4 })).flat();
}

/** A document of a newer Talos may deploy or disable an add-on. */
function checkDocumentKinds(config: Documents): Finding[] {
  const detail = "phoebe does not know this kind of document, so it cannot tell what it installs";
  return [...new Set([...config.keys()].map(kindInKey))]
    .filter((kind) => kind !== "" && !isKnownKind(kind))
    .map((path) => ({ severity: "unchecked", path, detail }));
}

function downgradeIfAllowed(stack: Stack, finding: Finding): Finding {
  if (finding.severity !== "error") return finding;
  const { check, subject, path, detail } = finding;
  const override = overrideFor(check, subject);
  return hasOverride(stack, override)
    ? warning(path, `(overridden by ${override}) ${detail}`)
    : finding;
}

function conclude(all: readonly Finding[]): Rebuild {
  const groups = Object.groupBy(all, (each) => each.severity);
  const { error = [], unchecked = [], warning = [], note = [] } = groups;
  const findings = [...error, ...warning, ...unchecked, ...note];
  if (error.length > 0)
    return { verdict: "fails", summary: "A new cluster would not come up.", findings };
  if (unchecked.length > 0)
    return { verdict: "unchecked", summary: "Not everything could be checked.", findings };
  const condition = warning.length > 0 ? ", but check the warnings" : "";
  return { verdict: "passes", summary: `A new cluster could come up${condition}.`, findings };
}

const labels = { error: "Error", warning: "Warning", unchecked: "Unchecked", note: "Note" };

/** Formats a verdict and its summary as one line. */
const formatVerdict = ({ verdict, summary }: Rebuild) =>
  `Rebuild check: ${verdict.replace("-", " ")}. ${summary}`;

/**
 * Formats a result: the verdict, one indented line per finding, and the way around an error.
 *
 * @param shownAs - The label that the whole text gets, which its findings do not repeat.
 */
export function formatRebuild(rebuild: Rebuild, shownAs?: "warning"): string {
  const { findings } = rebuild;
  const lines = findings.map((each) => {
    const label = each.severity === shownAs ? "" : `${labels[each.severity]}: `;
    const text = `${each.path}: ${each.detail}`;
    return label + (each.severity === "error" ? withCheckName(each.check, text) : text);
  });
  const names = findings.flatMap((each) =>
    each.severity === "error" ? overrideFor(each.check, each.subject) : [],
  );
  if (names.length > 0)
    lines.push(...permanentOverrideAdvice("If an error is a false alarm", names).split("\n"));
  return [formatVerdict(rebuild), ...lines].join("\n  ");
}
