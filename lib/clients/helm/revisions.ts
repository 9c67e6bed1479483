/** Helm's release history, which Helm stores as one Secret per revision. */

import { gunzipSync } from "node:zlib";
import { ApiError, UserError } from "../../util/errors.ts";
import { oneLine } from "../../util/lines.ts";
import type { KubernetesClient } from "../kubernetes/client.ts";
import type { Metadata } from "../kubernetes/types.ts";

/** Identifies a Helm release. */
export interface ReleaseRef {
  readonly namespace: string;
  readonly name: string;
}

/** One revision of a release. */
export interface Revision {
  readonly number: number;
  /** For example `deployed`, `failed` or `pending-install`. */
  readonly status: string;
  readonly metadata: Metadata;
  readonly encoded: string;
}

/** The content of a revision. Its values may hold secrets. */
export interface RevisionContent {
  readonly namespace: string;
  /** The values that the user supplied. */
  readonly config?: Record<string, unknown>;
  /** The objects that the chart rendered, as YAML. */
  readonly manifest?: string;
  readonly info?: { readonly description?: string };
  readonly chart: {
    readonly metadata: { readonly name: string; readonly version: string };
    readonly values?: Record<string, unknown>;
  };
}

interface SecretList {
  readonly items: readonly {
    readonly metadata: Metadata & { labels: { status?: string; version?: string } };
    readonly data?: { readonly release: string };
  }[];
}

/** The Helm release label that phoebe's steps set. In a correction, it has the revision's number. */
export const installLabel = "installed-by-phoebe";

/**
 * Whether one of phoebe's steps wrote a revision. The label only proves that for revision 1, or for
 * the revision that it names, because Helm copies labels to later revisions, whoever upgrades.
 */
export const isInstalledByStep = ({ labels = {} }: Metadata) =>
  installLabel in labels && (labels.version === "1" || labels.version === labels[installLabel]);

/** Whether Pulumi's Kubernetes provider, or a command that Pulumi ran, has written to an object. */
const isWrittenByPulumi = ({ managedFields = [] }: Metadata) =>
  managedFields.some(({ manager }) => manager?.startsWith("pulumi"));

/** Whether phoebe's `helm install` or Pulumi's provider wrote a revision. */
export const isPhoebeRevision = (metadata: Metadata) =>
  isWrittenByPulumi(metadata) || isInstalledByStep(metadata);

/** Whether the operation that wrote a revision is still running or was killed. */
export const isPending = ({ status }: Revision) => status.startsWith("pending-");

/** Whether a revision is the one that runs. */
export const isDeployed = ({ status }: Revision) => status === "deployed";

/** Lists the revisions that are stored in the release's namespace, newest first. */
export function listRevisions(api: Pick<KubernetesClient, "get">, { namespace, name }: ReleaseRef) {
  return listAt(api, `/api/v1/namespaces/${namespace}/secrets`, name);
}

/** Lists the revisions of all releases with this name. Any tenant may have written them. */
export const listRevisionsAnywhere = (api: Pick<KubernetesClient, "get">, name: string) =>
  listAt(api, "/api/v1/secrets", name);

async function listAt(
  api: Pick<KubernetesClient, "get">,
  path: string,
  name: string,
): Promise<Revision[]> {
  const selector = encodeURIComponent(`owner=helm,name=${name}`);
  const { items } = await api.get<SecretList>(`${path}?labelSelector=${selector}`);
  return items
    .map(({ metadata, data }) => ({
      number: Number(metadata.labels.version) || 0,
      status: metadata.labels.status ?? "unknown",
      metadata,
      encoded: data?.release ?? "",
    }))
    .sort((a, b) => b.number - a.number);
}

/** A Secret holds 1 MiB, which gzip can inflate to 1 GiB. The largest charts need about 20 MiB. */
const maxContentBytes = 64 * 2 ** 20;

/**
 * Decodes a revision: gzipped JSON, in base64 once for Helm and once for the Secret.
 *
 * @throws {UserError} If it is not a Helm release. Anyone who can create a Secret can write one.
 */
export function decodeRevision({
  encoded,
  metadata,
}: Pick<Revision, "encoded" | "metadata">): RevisionContent {
  try {
    const gzipped = Buffer.from(atob(encoded), "base64");
    const content = JSON.parse(
      gunzipSync(gzipped, { maxOutputLength: maxContentBytes }).toString(),
    );
    const { name, version } = content.chart.metadata;
    // Messages quote these fields, and Helm allows no line break in them.
    const isValid = (field: unknown) => typeof field === "string" && field === oneLine(field);
    if ([content.namespace, name, version].every(isValid)) return content;
  } catch {
    // The error may quote the release's values.
  }
  throw new UserError(
    `The Secret ${metadata.namespace}/${metadata.name} is labelled as a Helm release, but cannot ` +
      "be read as one. Restore it, or delete it if Helm did not write it.",
  );
}

/** Says who has written a revision, such as `pulumi up`, `helm` or Flux's `helm-controller`. */
export function authorOf({ metadata }: Revision): string {
  if (isPhoebeRevision(metadata)) return "pulumi up";
  return metadata.managedFields?.[0]?.manager ?? "an unknown client";
}

/** Deletes a revision's record unless it has changed since it was read. Its objects remain. */
export async function deleteRevision(
  api: Pick<KubernetesClient, "request">,
  { metadata }: Revision,
): Promise<void> {
  const { namespace, name, uid, resourceVersion } = metadata;
  await api.request(`/api/v1/namespaces/${namespace}/secrets/${name}`, {
    method: "DELETE",
    body: { preconditions: { uid, resourceVersion } },
  });
}

/** Moves a revision's record to another namespace. A record that is already there is kept. */
export async function moveRevision(
  api: Pick<KubernetesClient, "request">,
  revision: Revision,
  namespace: string,
) {
  const { name, labels } = revision.metadata;
  const body = {
    type: "helm.sh/release.v1",
    metadata: { name, labels },
    data: { release: revision.encoded },
  };
  try {
    await api.request(`/api/v1/namespaces/${namespace}/secrets`, { method: "POST", body });
  } catch (error) {
    if (!(error instanceof ApiError && error.status === 409)) throw error;
  }
  await deleteRevision(api, revision);
}
