import { type Apps, identityOf, keyOf, type Release } from "../../config/apps.ts";
import { type ApiReader, statusOf } from "./api.ts";
import { objectExists } from "./objects.ts";
import { needsInstall } from "./releases.ts";
import {
  decodeRevision,
  isDeployed,
  isOwnRevision,
  listRevisions,
  listRevisionsAnywhere,
  type Revision,
} from "./revisions.ts";
import { describeChange, podNetworkChanges, secretValues } from "./values.ts";

/** What the cluster has of one declared release. It holds no Helm values. */
export type ObservedRelease =
  | {
      readonly lifecycle: "managed";
      /** The chart that runs, if the release is deployed and safe to import. */
      readonly importable?: { readonly name: string; readonly version: string };
    }
  | {
      readonly lifecycle: "bootstrap";
      readonly needsInstall: boolean;
      /** The identities of its `after/` objects that do not exist. */
      readonly missingObjects: readonly string[];
    };

/** What the cluster has of the declared apps. */
export interface ObservedApps {
  /** By `<namespace>/<release>`. A release without an entry is unknown, not absent. */
  readonly releases: ReadonlyMap<string, ObservedRelease>;
  readonly warnings: readonly string[];
  /** Changes that the cluster cannot survive. The caller must stop before it changes anything. */
  readonly refusals: readonly string[];
}

type DeclaredApps = Pick<Apps, "releases" | "manifests">;

interface Observation {
  readonly key: string;
  readonly observed?: ObservedRelease;
  readonly warnings: readonly string[];
  readonly refusals: readonly string[];
}

/**
 * Reads the state of the declared apps. It changes nothing, in the cluster or on disk.
 *
 * @param api - Undefined if no API server is reachable.
 */
export async function observeApps(
  api: ApiReader | undefined,
  stack: DeclaredApps,
): Promise<ObservedApps> {
  if (!api) return { releases: new Map(), warnings: [], refusals: [] };

  const observations = await Promise.all(
    stack.releases.map((release) =>
      (release.lifecycle === "bootstrap"
        ? observeBootstrap(api, release, stack)
        : observeManaged(api, release)
      ).catch((error) => unknownRelease(release, error)),
    ),
  );
  return {
    releases: new Map(
      observations.flatMap(({ key, observed }) => (observed ? [[key, observed]] : [])),
    ),
    warnings: observations.flatMap(({ key, warnings }) => warnings.map((w) => `${key}: ${w}`)),
    refusals: observations.flatMap(({ key, refusals }) => refusals.map((r) => `${key}: ${r}`)),
  };
}

/** Returns the `after/` objects of a release, or without a key those that precede all releases. */
export function objectsOf({ manifests }: DeclaredApps, key?: string) {
  return manifests.filter(({ release }) => release === key).flatMap(({ objects }) => objects);
}

/** This must not block the repair of a node. A release is checked again before it is changed. */
function unknownRelease(release: Release, error: unknown): Observation {
  // A decoding error may quote the release's values, so only the status is shown.
  const status = statusOf(error);
  const warning =
    `cannot read Helm's records${status ? ` (HTTP ${status})` : ""}, so its state is unknown. ` +
    `Check it with helm history -n ${release.namespace} ${release.name}.`;
  return { key: keyOf(release), warnings: [warning], refusals: [] };
}

async function observeBootstrap(
  api: ApiReader,
  release: Release,
  stack: DeclaredApps,
): Promise<Observation> {
  const key = keyOf(release);
  const objects = objectsOf(stack, key);
  const [revisions, exists] = await Promise.all([
    listRevisionsAnywhere(api, release),
    // A broken conversion webhook must not block the run that repairs its node.
    Promise.all(objects.map((object) => objectExists(api, object).catch(() => undefined))),
  ]);
  const missingObjects = objects.filter((_, index) => exists[index] === false).map(identityOf);
  const unknownObjects = objects.filter((_, index) => exists[index] === undefined).map(identityOf);

  const install = needsInstall(revisions);
  const warnings = [
    ...(install ? ["is not installed. pulumi up installs it."] : statusWarnings(revisions)),
    ...missingObjects.map((object) => `${object} does not exist. pulumi up creates it.`),
    ...unknownObjects.map((object) => `cannot read ${object}. Check it with kubectl get.`),
  ];
  const observed = { lifecycle: "bootstrap", needsInstall: install, missingObjects } as const;
  return { key, observed, warnings, refusals: [] };
}

async function observeManaged(api: ApiReader, release: Release): Promise<Observation> {
  const key = keyOf(release);
  const revisions = await listRevisions(api, release);
  const warnings = statusWarnings(revisions);
  const deployed = revisions.find(isDeployed);
  if (!deployed) return { key, observed: { lifecycle: "managed" }, warnings, refusals: [] };

  const content = decodeRevision(deployed);
  const { name, version } = content.chart.metadata;
  const secrets = secretValues(content.config, release.values);
  const changes = podNetworkChanges(content, release.values);
  if (authorOf(deployed) === "helm-controller") warnings.push(fluxWarning(release, version));
  if (secrets.length > 0) warnings.push(secretsWarning(secrets));
  warnings.push(...changes.filter(({ breaking }) => !breaking).map(describeChange));

  const refusals = changes.filter(({ breaking }) => breaking).map(describeChange);
  const importable = secrets.length === 0 ? { name, version } : undefined;
  return { key, observed: { lifecycle: "managed", importable }, warnings, refusals };
}

function authorOf({ metadata }: Revision): string {
  if (isOwnRevision(metadata)) return "pulumi up";
  return metadata.managedFields?.[0]?.manager ?? "an unknown client";
}

function statusWarnings([newest]: readonly Revision[]): string[] {
  if (!newest || isDeployed(newest)) return [];
  return [
    `revision ${newest.number} by ${authorOf(newest)} has the status ${newest.status}. ` +
      "See docs/runbook.md#a-failed-or-pending-release",
  ];
}

const fluxWarning = ({ folder, version }: Release, running: string) =>
  `Flux deployed version ${running}, and pulumi up can overwrite it with ${version} and the ` +
  `declared values. To leave it to Flux, set lifecycle: bootstrap in ${folder}/release.yaml.`;

const secretsWarning = (paths: readonly string[]) =>
  `runs with undeclared values that look like secrets: ${paths.join(", ")}. It cannot be ` +
  "adopted, because previews would show them. See docs/takeover.md#secrets-in-helm-values";
