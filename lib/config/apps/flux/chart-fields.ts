/**
 * The fields of the objects that say where a chart comes from. A field that is not listed may select
 * another chart, so it is refused. tests/e2e/flux-schema.test.ts compares the lists with Flux's API.
 */
import { isMapping } from "../../../util/values.ts";
import { fieldAt, fieldError, type SourceDocument } from "../documents.ts";

/** Dotted paths. Each stands for everything below it. */
export interface Fields {
  /** phoebe follows these, refuses them, or warns of them. */
  readonly read: readonly string[];
  /** These do not change what a first installation gets. */
  readonly harmless: readonly string[];
}

/** When and with which credentials Flux downloads. phoebe uses Helm's own credentials. */
const access = [
  ...["interval", "timeout", "suspend", "accessFrom"],
  ...["provider", "secretRef", "certSecretRef", "insecure"],
];
const reference = ["apiVersion", "kind", "name"];
const below = (parent: string, paths: readonly string[]) =>
  paths.map((path) => `${parent}.${path}`);

const ociRepository: Fields = {
  read: ["url", "ref.tag", "ref.semver", "ref.digest", "verify"],
  harmless: [
    ...[...access, "serviceAccountName", "proxySecretRef"],
    // The filter only narrows a range, which is refused. A chart has one layer, which is not edited.
    ...["ref.semverFilter", "layerSelector", "ignore"],
  ],
};

const helmChart: Fields = {
  read: ["chart", "version", ...below("sourceRef", reference), "valuesFiles", "verify"],
  harmless: [...access, "reconcileStrategy", "ignoreMissingValuesFiles"],
};

/** The fields of each kind's `spec`. Of a HelmRelease, only those about its chart are listed. */
export const chartFields = {
  OCIRepository: ociRepository,
  HelmChart: helmChart,
  HelmRepository: { read: ["url"], harmless: [...access, "passCredentials", "type"] },
  HelmRelease: {
    read: [
      ...[
        "chart.kind",
        ...below("chartRef", [...reference, "namespace"]),
        "chart.spec.sourceRef.namespace",
      ],
      ...below("chart.spec", [...ociRepository.read, ...helmChart.read]),
    ],
    harmless: [
      "chart.metadata",
      ...below("chart.spec", [...ociRepository.harmless, ...helmChart.harmless]),
    ],
  },
} satisfies Record<string, Fields>;

/** Ends an error about something that a newer Flux may have added. */
export const tooOldAdvice =
  "Check its spelling. If your Flux accepts it, this phoebe is too old: update phoebe";

/**
 * @param path - The part of the document to check, which is `spec` or lies below it.
 * @throws {ConfigError} Names the first field that is not listed for the kind.
 */
export function assertKnownFields(
  document: SourceDocument,
  kind: keyof typeof chartFields,
  path = "spec",
): void {
  const { read, harmless } = chartFields[kind];
  const known = below("spec", [...read, ...harmless]);
  const value = fieldAt(document.content, path);
  for (const key of Object.keys(isMapping(value) ? value : {})) {
    const field = `${path}.${key}`;
    if (known.includes(field)) continue;
    if (!known.some((each) => each.startsWith(`${field}.`)))
      throw fieldError(document, field, `is an unknown field. ${tooOldAdvice}`);
    assertKnownFields(document, kind, field);
  }
}
