/** The schemas of `release.yaml` and `flux.yaml`. */
import { z } from "zod";

/** A semantic version, as opposed to a range. */
export const exactVersion = /^v?\d+\.\d+\.\d+([-+][0-9A-Za-z.+-]+)?$/;

const path = z.string().regex(/^[^/]/, { error: "expected a path relative to Pulumi.yaml" });
const manifests = z
  .array(
    z.union([
      path,
      z.strictObject({
        path: path.describe("A file, a folder or a kustomization, relative to Pulumi.yaml"),
        namespace: z.string().describe("The namespace of objects that do not name one"),
      }),
    ]),
  )
  .default([]);
const substitute = z
  .record(z.string(), z.string({ error: "expected a string; put it in quotes" }))
  .default({})
  .describe("Values for Flux's post-build variables that cannot be read from the repository");

/** The key that marks a `release.yaml` as incomplete. Its other keys are then not read. */
export const todoSchema = z.object({
  todo: z
    .string()
    .min(1)
    .optional()
    .describe(
      "What `phoebe import` could not fill in. Until you delete it, the release is skipped",
    ),
});

const installKeys = {
  ...todoSchema.shape,
  cni: z
    .boolean()
    .default(false)
    .describe("Whether this release provides the pod network. Other releases wait for it"),
  after: z
    .array(
      z.string().regex(/^[a-z0-9-]+\/[a-z0-9.-]+$/, { error: "expected <namespace>/<release>" }),
    )
    .default([])
    .describe("Releases that must be ready before this one, as <namespace>/<release>"),
  timeout: z
    .int()
    .min(1)
    .optional()
    .describe("Seconds that an install or upgrade may take. Defaults to the HelmRelease's, or 300"),
};

const installOnceDescription =
  "`bootstrap`: installed if absent, then left to Flux. `crds`: only missing CRDs are created";

/** A `release.yaml` that names its chart. */
export const chartReleaseSchema = z.strictObject({
  chart: z
    .string()
    .regex(/^[a-z0-9][a-z0-9._-]*$/, { error: "expected the chart's name without its repository" })
    .describe("The name of the chart"),
  version: z
    .string()
    .regex(exactVersion, { error: "expected one exact version such as 1.20.1, not a range" })
    .describe("The exact version of the chart"),
  repository: z
    .string()
    .regex(/^(https?|oci):\/\/[^@\s]+[^/@\s]$/, {
      error: "expected https://… or oci://… without credentials or a trailing slash",
    })
    .describe("The URL of a Helm repository, or an oci:// URL without the chart's name"),
  digest: z
    .string()
    .regex(/^sha256:[0-9a-f]{64}$/, { error: "expected sha256: and 64 hexadecimal digits" })
    .optional()
    .describe("The SHA-256 of the chart archive (not of an OCI manifest). A mismatch is an error"),
  valuesFiles: z
    .array(path)
    .default([])
    .describe("Files of values, relative to Pulumi.yaml. They merge in order, before values.yaml"),
  lifecycle: z
    .enum(["managed", "bootstrap", "crds"])
    .describe(`\`managed\`: changes are rolled out. ${installOnceDescription}`),
  storageNamespace: z
    .string()
    .optional()
    .describe(
      "For `bootstrap` and `crds`: where Flux stores the release's history. Helm's Secrets in " +
        "tenants' namespaces then cannot stop the install",
    ),
  ...installKeys,
});

/** A `release.yaml` that points at a Flux HelmRelease. */
export const fluxReleaseSchema = z.strictObject({
  helmRelease: path.describe(
    "The HelmRelease file that has the chart, version and values, relative to Pulumi.yaml",
  ),
  lifecycle: z.enum(["bootstrap", "crds"]).default("bootstrap").describe(installOnceDescription),
  manifests: manifests.describe(
    "Files, folders or kustomizations whose objects are created, if absent, after the release",
  ),
  values: z
    .record(z.string(), z.unknown())
    .default({})
    .describe("Overrides the HelmRelease's values for the first install. `null` removes a key"),
  substitute,
  ...installKeys,
});

/** A `release.yaml` with either a chart or a HelmRelease. */
export const releaseSchema = z.union([chartReleaseSchema, fluxReleaseSchema]);

/** `flux.yaml`, at the top of an apps folder. It is there with all other references to Flux. */
export const fluxFileSchema = z.strictObject({
  cluster: path
    .optional()
    .describe("The folder that Flux syncs for this cluster, if the repository has several"),
  namespaces: path
    .optional()
    .describe("A folder with one subfolder per namespace. Absent namespaces are created"),
  manifests: manifests.describe(
    "Files, folders or kustomizations whose objects are created, if absent, before all releases",
  ),
  substitute,
});

/** The keys with which both files refer to manifests in the user's repository. */
export type ManifestReferences = Pick<z.output<typeof fluxFileSchema>, "manifests" | "substitute">;
