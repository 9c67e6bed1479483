/**
 * Plans the changes of Helm releases. For each managed release that differs from its files, Helm
 * renders the chart, diff.ts compares the result with the deployed revision, and the API server
 * judges each difference in a dry run (dry-run.ts). An unchanged release costs nothing.
 */

import { resolve } from "node:path";
import pMap from "p-map";
import { YAMLError } from "yaml";
import { type ChartSettings, chartPath } from "../config/apps/charts.ts";
import {
  type Apps,
  identityOf,
  type KubernetesObject,
  type Release,
  releaseKeyOf,
} from "../config/apps/types.ts";
import { readAllowVariable } from "../config/overrides.ts";
import { formatFinding } from "../rollout/format/plan.ts";
import {
  type Allowed,
  aboutNodes,
  applyOverrides,
  type FailedCheck,
  type Finding,
  prevents,
  refusal,
  warning,
} from "../rollout/model/finding.ts";
import type { ReleaseChange } from "../rollout/model/plan.ts";
import { showValueChanges } from "../rollout/model/show-changes.ts";
import { attempt } from "../rollout/model/wait.ts";
import { edit } from "../rollout/stop/remedy.ts";
import { RetryableError, UserError } from "../util/errors.ts";
import { projectRoot } from "../util/paths.ts";
import { redactSuspects, truncate } from "../util/redact.ts";
import { abbreviate } from "../util/strings.ts";
import { stringsIn } from "../util/values.ts";
import { type AppsContext, waitForApi } from "./api.ts";
import { readCapabilities } from "./crds.ts";
import { compareObjects, describeObject, findSkippedMinor, type ObjectChange } from "./diff.ts";
import { judgeChange, type Verdict } from "./dry-run.ts";
import { isCrd } from "./objects.ts";
import type { ObservedApps } from "./observe.ts";
import { findRollback } from "./releases.ts";
import { parseRendered } from "./rendered.ts";
import {
  decodeRevision,
  isDeployed,
  isPending,
  listRevisions,
  type Revision,
} from "./revisions.ts";
import { changedValues, isSameVersion } from "./values.ts";

/** What decides whether a problem of the dry run refuses a change. */
export interface PlanOptions extends Allowed {
  /**
   * Whether the run first adds something that a chart may need: a CRD, another object, or a version
   * of Kubernetes. An error that this may resolve is no refusal. The check is repeated later.
   */
  readonly hasEarlierWork: boolean;
  /** False for the files of a pull request, whose chart could print any Secret that it can read. */
  readonly mayReadCluster: boolean;
}

/** The lines of a plan about releases, and what is wrong with them. They hold no secrets. */
export interface PlannedReleases {
  readonly changes: readonly ReleaseChange[];
  readonly findings: readonly Finding[];
}

/** Plans the releases of a running cluster, in the order of their installation. */
export async function planReleases(
  context: AppsContext,
  stack: ChartSettings & Pick<Apps, "releases">,
  apps: ObservedApps,
  options: PlanOptions,
): Promise<PlannedReleases> {
  const [changes, findings]: [ReleaseChange[], Finding[]] = [[], []];
  let { hasEarlierWork } = options;
  for (const release of stack.releases) {
    const name = releaseKeyOf(release);
    const observed = apps.releases.get(name);
    if (observed?.lifecycle !== "managed") {
      hasEarlierWork ||= observed?.needsInstall === true;
      if (observed?.differsFrom)
        changes.push({
          ...versionsOf(release, observed.differsFrom),
          values: [],
          effect: "next-install",
        });
      continue;
    }
    if (!observed.isAbsent && !observed.replaces) continue;

    const chart = resolve(projectRoot, chartPath(stack, release));
    const planned = await attempt(
      planRelease(
        context,
        { ...release, chart },
        { ...options, hasEarlierWork },
        observed.wasDeclared,
      ),
    );
    if (planned instanceof RetryableError) {
      changes.push({
        ...versionsOf(release, observed.importable?.version),
        values: [],
        effect: "unknown",
      });
      findings.push(
        aboutNodes([name], warning(`its change could not be checked: ${planned.message}`)),
      );
      continue;
    }
    changes.push(planned.change);
    findings.push(...planned.findings);
    hasEarlierWork ||= planned.mayChangeCrds;
  }
  return { changes, findings };
}

/**
 * Repeats a release's check right before Helm upgrades it. The plan may not have been able to read
 * the release, or may have left an error to the run's earlier work.
 *
 * @param release - Its `chart` is the path of the archive.
 * @param permanent - The overrides in the stack file.
 * @throws {UserError} If the upgrade would be rejected, or would delete data without an override.
 */
export async function assertUpgradePasses(
  context: AppsContext,
  release: Release,
  permanent: readonly string[],
) {
  const allowedForRun = readAllowVariable(process.env);
  const allow = [...permanent, ...allowedForRun];
  const options = { allow, allowedForRun, hasEarlierWork: false, mayReadCluster: true };
  const { change, findings } = await waitForApi(context, "a dry run", () =>
    planRelease(context, release, options),
  );
  const refusals = findings.filter(prevents);
  // Without the objects, nothing shows that the upgrade deletes no data.
  if (refusals.length === 0 && change.effect === "unknown") {
    const reasons = findings.map(({ message }) => message).join(". ");
    const unchecked = aboutNodes(
      [change.name],
      refusal("unrendered-chart", reasons, { action: "run-again" }),
    );
    refusals.push(...applyOverrides([unchecked], options, change.name).filter(prevents));
  }
  if (refusals.length > 0) throw new UserError(refusals.map(formatFinding).join("\n"));
}

const versionsOf = (release: Release, running: string | undefined) => ({
  name: releaseKeyOf(release),
  from: running && isSameVersion(running, release.version) ? release.version : running,
  to: release.version,
});

/** @throws {RetryableError} If the release's history cannot be read. */
async function planRelease(
  context: AppsContext,
  release: Release,
  options: PlanOptions,
  showsOldValues = false,
) {
  const revisions = await listRevisions(context.api, release);
  try {
    return await compareAndJudge(context, release, revisions, options, showsOldValues);
  } catch (error) {
    // Helm accepts some invalid YAML, such as a quoted text whose second line is not indented.
    if (!(error instanceof YAMLError)) throw error;
    const deployed = revisions.find(isDeployed);
    const versions = versionsOf(
      release,
      deployed && decodeRevision(deployed).chart.metadata.version,
    );
    const change: ReleaseChange = { ...versions, values: [], effect: "unknown" };
    const message = `its change cannot be checked, because the chart renders invalid YAML (${error.code})`;
    const finding =
      revisions.length > 0 ? rejection("unrendered-chart", release, message) : warning(message);
    const findings = applyOverrides([aboutNodes([change.name], finding)], options, change.name);
    return { change, findings, mayChangeCrds: true };
  }
}

async function compareAndJudge(
  context: AppsContext,
  release: Release,
  revisions: readonly Revision[],
  options: PlanOptions,
  showsOldValues: boolean,
) {
  const deployed = revisions.find(isDeployed);
  const running = deployed && decodeRevision(deployed);
  const versions = versionsOf(release, running?.chart.metadata.version);
  const [{ objects, error }, hasCrdFiles] = await Promise.all([
    render(context, release, options),
    context.helm.hasCrdFiles(release.chart),
  ]);

  // After a failed installation, Helm upgrades from the failed revision.
  const before = objectsOf(deployed ?? revisions.find((each) => !isPending(each)));
  const changes = objects
    ? withRollback(release, revisions, compareObjects(before, objects, release.namespace))
    : [];
  const judge = async (change: ObjectChange) => ({
    ...change,
    verdict: await judgeChange(context.api, change),
  });
  const judged = (await pMap(changes, judge, { concurrency: 8 })).filter(
    ({ verdict }) => verdict.type !== "not deleted",
  );

  const changesCrds = hasCrdFiles || changes.some(({ object }) => isCrd(object));
  const skipped =
    running &&
    findSkippedMinor(running.chart.metadata.name, running.chart.metadata.version, release.version);
  const check = objects ? "helm-dry-run" : "unrendered-chart";
  const findings = [
    ...(skipped ? [warning(skipped)] : []),
    ...(error ? [judgeHelmError(check, release, error, options, changesCrds)] : []),
    ...judged.flatMap((each) => judgeVerdict(release, each, options, changesCrds)),
    ...describeUnjudged(release, judged),
  ];

  const secrets = secretValuesIn([...before, ...(objects ?? [])]);
  const values = running && objects ? changedValues(running.config, release.values) : [];
  const change: ReleaseChange = {
    ...versions,
    values: showValueChanges(values, secrets, showsOldValues),
    effect: objects
      ? judged.map(({ type, object }) => ({
          type,
          object: describeObject(object, release.namespace),
        }))
      : "unknown",
  };
  const withoutSecrets = (text: string) =>
    redactSuspects(
      text,
      secrets.filter(({ length }) => length >= 6),
    );
  return {
    change,
    findings: applyOverrides(findings, options, change.name).map((each) =>
      aboutNodes([change.name], { ...each, message: withoutSecrets(each.message) }),
    ),
    // An operator may register CRDs when it starts, as Cilium's does.
    mayChangeCrds:
      changesCrds ||
      versions.from !== versions.to ||
      changes.some(({ type }) => type === "restarts"),
  };
}

/**
 * Renders a release as Helm would apply it. If Helm's dry run fails, the chart is rendered without
 * the cluster, so that the plan can still show the objects.
 */
async function render(
  { api, helm }: AppsContext,
  release: Release,
  { mayReadCluster }: PlanOptions,
) {
  const exact = mayReadCluster ? await attempt(helm.dryRun(release)) : undefined;
  if (typeof exact === "string") return { objects: templatesIn(exact) };
  const offline = await attempt(helm.renderChart({ ...release, ...(await readCapabilities(api)) }));
  if (typeof offline === "string") return { objects: templatesIn(offline), error: exact };
  return { error: exact ?? offline };
}

const templatesIn = (manifest: string) =>
  parseRendered(manifest).flatMap(({ object, isTemplate }) => (isTemplate ? [object] : []));

const objectsOf = (revision: Revision | undefined) =>
  templatesIn((revision && decodeRevision(revision).manifest) ?? "");

/** Adds what the rollback of a failed upgrade does first. It may delete what the upgrade creates again. */
function withRollback(release: Release, revisions: readonly Revision[], changes: ObjectChange[]) {
  const rollback = findRollback(release, revisions);
  if (!rollback) return changes;
  const changed = new Set(changes.map(({ object }) => identityOf(object)));
  const undone = compareObjects(
    objectsOf(rollback.from),
    objectsOf(rollback.to),
    release.namespace,
  ).filter(
    ({ type, object }) =>
      type === "deletes" || (type !== "creates" && !changed.has(identityOf(object))),
  );
  return [...undone, ...changes];
}

/** Lists the values of the Secrets among these objects, decoded. */
function secretValuesIn(objects: readonly KubernetesObject[]): string[] {
  const secrets = objects.filter(({ kind }) => kind === "Secret");
  const encoded = stringsIn(secrets.map(({ data }) => data));
  const decoded = encoded.map((value) => Buffer.from(value, "base64").toString());
  return [...encoded, ...decoded, ...stringsIn(secrets.map(({ stringData }) => stringData))];
}

/** Helm's errors that say nothing about the change. phoebe clears its own pending revisions. */
const passingError =
  /cluster unreachable|connection re(fused|set)|timed out after|i\/o timeout|unable to handle the request|another operation/;
const missingKindError = /no matches for kind|resource mapping not found/;
/** Helm's errors that nothing else in the run can resolve. */
const certainError = /values don't meet the specifications|invalid ownership metadata|parse error/;

function judgeHelmError(
  check: FailedCheck,
  release: Release,
  { message }: Error,
  options: PlanOptions,
  changesCrds: boolean,
): Finding {
  const mayResolve =
    options.hasEarlierWork ||
    !options.mayReadCluster ||
    (changesCrds && missingKindError.test(message));
  const reason = truncate(message.replace(/^UPGRADE FAILED: /, "").replace(/\.$/, ""), 600);
  if (passingError.test(message) || (mayResolve && !certainError.test(message)))
    return warning(`Helm cannot try its change yet: ${reason}`);
  return rejection(check, release, `Helm rejects it: ${reason}`);
}

/** The kinds that can be deleted and created again without losing data. */
const statelessKinds = /^(Deployment|DaemonSet|Job|Service|ConfigMap|\w*RoleBinding|\w+Class)$/;

/** The API versions that no CRD defines. Some other groups in `k8s.io` do come from CRDs. */
const builtInVersion =
  /^[^.]*$|^(admissionregistration|apiextensions|apiregistration|networking|node|rbac\.authorization|scheduling|storage)\.k8s\.io\//;

type JudgedChange = ObjectChange & { readonly verdict: Verdict };

function judgeVerdict(
  release: Release,
  { object, verdict }: JudgedChange,
  options: PlanOptions,
  changesCrds: boolean,
): Finding[] {
  const shown = describeObject(object, release.namespace);
  const { namespace, name } = object.metadata;
  const forKubectl = `${namespace ? `-n ${namespace} ` : ""}${object.kind.toLowerCase()} ${name}`;
  const subject = [object.kind.toLowerCase(), namespace, name].filter(Boolean).join("/");
  if (verdict.type === "loses data") {
    const message = `the upgrade deletes ${shown}, and ${verdict.what}`;
    const keep = edit(
      `Undo the edit, or make Helm keep the object (kubectl annotate ${forKubectl} helm.sh/resource-policy=keep).`,
    );
    return [refusal({ check: "deleted-data", subject }, message, keep)];
  }
  if (verdict.type !== "rejected") return [];

  const message = `the API server rejects ${shown}: ${verdict.reason}`;
  const isCustom = !builtInVersion.test(object.apiVersion);
  if (isCustom && !verdict.isImmutable && (changesCrds || options.hasEarlierWork))
    return [warning(`${message}. A CRD in this run may resolve that`)];
  const isReplaceable = verdict.isImmutable && statelessKinds.test(object.kind);
  const replace = ` If the change is intended, first delete the object, which interrupts what it does (kubectl delete ${forKubectl}).`;
  return [
    rejection(
      { check: "rejected-object", subject },
      release,
      message,
      isReplaceable ? replace : "",
    ),
  ];
}

/** Refuses a change that the dry run has rejected. */
const rejection = (check: FailedCheck, { folder }: Release, message: string, advice = "") =>
  refusal(check, message, edit(`Undo or correct the edit in ${folder}.${advice}`));

/** Warns of the objects that the API server could not judge, once for each reason. */
function describeUnjudged({ namespace }: Release, judged: readonly JudgedChange[]): Finding[] {
  const unjudged = judged.flatMap(({ object, verdict }) =>
    verdict.type === "unknown" ? [{ object, reason: verdict.reason }] : [],
  );
  return [...Map.groupBy(unjudged, ({ reason }) => reason)].map(([reason, all]) => {
    const names = all.map(({ object }) => describeObject(object, namespace));
    return warning(`the dry run left out ${abbreviate(names)}: ${reason}`);
  });
}
