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
        namespace: z.string().describe("The namespace for objects that have none"),
      }),
    ]),
  )
  .default([]);
const substitute = z
  .record(z.string(), z.string({ error: "expected a string; put it in quotes" }))
  .default({})
  .describe(
    "Values for the Flux post-build variables that phoebe cannot read from your repository",
  );

/** The key that marks a `release.yaml` as incomplete. Its other keys are then not read. */
export const todoSchema = z.object({
  todo: z
    .string()
    .min(1)
    .optional()
    .describe(
      "What `phoebe import` could not fill in. phoebe skips the release until you delete this " +
        "key. Beside `helmRelease`, the key has no effect",
    ),
});

const installKeys = {
  ...todoSchema.shape,
  cni: z
    .boolean()
    .default(false)
    .describe("Whether this release provides the pod network, for which the other releases wait"),
  after: z
    .array(
      z.string().regex(/^[a-z0-9-]+\/[a-z0-9.-]+$/, { error: "expected <namespace>/<release>" }),
    )
    .default([])
    .describe(
      "The releases, as `<namespace>/<release>`, that must be ready before this one is " +
        "installed",
    ),
  timeout: z
    .int()
    .min(1)
    .optional()
    .describe(
      "How many seconds Helm may take, and how long a workload of a managed release or the CNI " +
        "may then go without progress. Defaults to the HelmRelease's timeout, or to 300. In a " +
        "new cluster, the default for progress is `phoebe:nodeTimeout`",
    ),
};

const installOnceDescription =
  "With `bootstrap`, phoebe installs the release if it is missing, and then leaves the release " +
  "to Flux. With `crds`, phoebe only creates the chart's missing CRDs";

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
    .describe(
      "The SHA-256 digest that the chart's archive must have. It is not the digest of an OCI " +
        "manifest",
    ),
  valuesFiles: z
    .array(path)
    .default([])
    .describe(
      "Files with Helm values, relative to Pulumi.yaml. They are merged in order, before the " +
        "release's own values.yaml",
    ),
  lifecycle: z
    .enum(["managed", "bootstrap", "crds"])
    .describe(`With \`managed\`, phoebe applies every change. ${installOnceDescription}`),
  paused: z
    .boolean()
    .optional()
    .describe(
      "Leaves a `managed` release as it runs, with any manual edit. A missing release is still " +
        "installed",
    ),
  storageNamespace: z
    .string()
    .optional()
    .describe(
      "Where Flux stores the history of a `bootstrap` or `crds` release. If you set it, a Helm " +
        "Secret in a tenant's namespace cannot block the installation",
    ),
  ...installKeys,
});

/** A `release.yaml` that changes the release of an earlier folder. */
export const ownReleaseSchema = chartReleaseSchema.omit({ todo: true }).partial();

/** A `release.yaml` that points at a Flux HelmRelease. */
export const fluxReleaseSchema = z.strictObject({
  helmRelease: path.describe(
    "The HelmRelease file that has the chart, version and values, relative to Pulumi.yaml",
  ),
  lifecycle: z.enum(["bootstrap", "crds"]).default("bootstrap").describe(installOnceDescription),
  manifests: manifests.describe(
    "Files, folders or kustomizations whose missing objects phoebe creates after the release",
  ),
  values: z
    .record(z.string(), z.unknown())
    .default({})
    .describe(
      "Values that override the HelmRelease's for the first installation. `null` removes a key",
    ),
  substitute,
  ...installKeys,
});

/** A `release.yaml` with a chart, with a HelmRelease, or with changes to a shared release. */
export const releaseSchema = z.union([chartReleaseSchema, fluxReleaseSchema, ownReleaseSchema]);

/** `flux.yaml`, at the top of an apps folder. It is there with all other references to Flux. */
export const fluxFileSchema = z.strictObject({
  cluster: path
    .optional()
    .describe("The folder that Flux syncs for this cluster, if the repository has several"),
  namespaces: path
    .optional()
    .describe(
      "A folder with a subfolder for each namespace, which phoebe creates if it is missing",
    ),
  manifests: manifests.describe(
    "Files, folders or kustomizations whose missing objects phoebe creates before any release",
  ),
  substitute,
});

/** The keys with which both files refer to manifests in the user's repository. */
export type ManifestReferences = Pick<z.output<typeof fluxFileSchema>, "manifests" | "substitute">;
