/** Finds a HelmRelease's chart, in the HelmRelease itself or through the source that it names. */

import {
  fieldAt,
  fieldError,
  kindOf,
  locate,
  type SourceDocument,
  stringAt,
} from "../documents.ts";
import { exactVersion } from "../schemas.ts";
import type { ChartRef } from "../types.ts";
import { assertKnownFields, type chartFields, tooOldAdvice } from "./chart-fields.ts";
import { declareChartHint, type ReleaseContext } from "./values.ts";

const addressFields = ["url", "ref", "chart", "version", "sourceRef"].map((key) => `spec.${key}`);

/**
 * Returns the name, version and repository of a HelmRelease's chart.
 *
 * @throws {ConfigError} Unless the repository names one exact version of a packaged chart.
 */
export function readChart(context: ReleaseContext): ChartRef {
  const { document } = context;
  for (const path of ["spec.chart", "spec.chartRef"])
    assertKnownFields(document, "HelmRelease", path);
  if (!fieldAt(document.content, "spec.chartRef")) return readInlineChart(context);

  const source = findSource(context, document, "spec.chartRef", ["OCIRepository", "HelmChart"]);
  if (kindOf(source) === "OCIRepository") return readOciRepository(context, source, "spec");
  const namespace = stringAt(document.content, "spec.chartRef.namespace") ?? context.namespace;
  return readChartSpec({ ...context, namespace }, source, "spec");
}

/** `spec.chart.spec` has the fields of the kind in `spec.chart.kind`. */
function readInlineChart(context: ReleaseContext): ChartRef {
  const { document } = context;
  if (!fieldAt(document.content, "spec.chart")) {
    const detail =
      "has neither chart nor chartRef. If your Flux takes the chart from another field, this " +
      "phoebe is too old: update phoebe";
    throw fieldError(document, "spec", detail);
  }
  const kind = stringAt(document.content, "spec.chart.kind") ?? "HelmChart";
  if (kind === "OCIRepository") return readOciRepository(context, document, "spec.chart.spec");
  if (kind === "HelmChart") return readChartSpec(context, document, "spec.chart.spec");
  throw unknownKind(document, "spec.chart", kind);
}

const unknownKind = (document: SourceDocument, field: string, kind: string) =>
  fieldError(document, `${field}.kind`, `${kind} is an unknown kind. ${tooOldAdvice}`);

/** The sources from which Flux can take a chart that is not packaged. */
const unsupportedKinds = ["GitRepository", "Bucket", "ExternalArtifact"];

function findSource(
  context: ReleaseContext,
  from: SourceDocument,
  field: string,
  kinds: readonly (keyof typeof chartFields)[],
): SourceDocument {
  const { tree } = context;
  const [kind = "", name = "", namespace = context.namespace] = ["kind", "name", "namespace"].map(
    (key) => stringAt(from.content, `${field}.${key}`),
  );
  if (!kind || unsupportedKinds.includes(kind))
    throw fieldError(from, `${field}.kind`, `use ${kinds.join(" or ")}, ${declareChartHint}`);
  const knownKind = kinds.find((each) => each === kind);
  if (!knownKind) throw unknownKind(from, field, kind);

  const found = tree.find({ kind, name, namespace }, context.object);
  if (!found) {
    const missing = `the ${kind} ${namespace}/${name} is not among the objects that Flux applies`;
    throw fieldError(from, field, `${missing}. Add its manifest, ${declareChartHint}`);
  }
  const source = tree.resolve(found, context);
  assertKnownFields(source, knownKind);
  tree.substitution.assertKnown(
    context.file,
    addressFields.map((key) => fieldAt(source.content, key)),
  );
  return source;
}

function readChartSpec(
  context: ReleaseContext,
  resource: SourceDocument,
  specPath: string,
): ChartRef {
  const source = findSource(context, resource, `${specPath}.sourceRef`, ["HelmRepository"]);
  if (fieldAt(resource.content, `${specPath}.valuesFiles`)) {
    const detail = `is not supported. Move those values to spec.values, ${declareChartHint}`;
    throw fieldError(resource, `${specPath}.valuesFiles`, detail);
  }
  const chart = stringAt(resource.content, `${specPath}.chart`) ?? "";
  if (!/^\w[\w.-]*$/.test(chart))
    throw fieldError(
      resource,
      `${specPath}.chart`,
      "expected a name; move any path to the source's url",
    );

  warnAboutSignature(context, resource, specPath);
  return {
    chart,
    version: readVersion(resource, `${specPath}.version`),
    repository: readUrl(source, "spec.url"),
  };
}

function readOciRepository(
  context: ReleaseContext,
  source: SourceDocument,
  specPath: string,
): ChartRef {
  const url = readUrl(source, `${specPath}.url`);
  const ref = (key: string) => stringAt(source.content, `${specPath}.ref.${key}`);
  warnAboutSignature(context, source, specPath);
  return {
    chart: url.slice(url.lastIndexOf("/") + 1),
    repository: url.slice(0, url.lastIndexOf("/")),
    version: readVersion(source, `${specPath}.ref.${ref("semver") ? "semver" : "tag"}`),
    manifestDigest: ref("digest") ?? ref("tag")?.split("@")[1],
  };
}

function readUrl(source: SourceDocument, field: string): string {
  const url = stringAt(source.content, field) ?? "";
  if (!/^(https?|oci):\/\/[^@\s]+$/.test(url))
    throw fieldError(source, field, "expected https://… or oci://… without credentials");
  return url.replace(/\/+$/, "");
}

function readVersion(document: SourceDocument, field: string): string {
  // An OCI tag may end with a digest, and has "_" where the version has "+".
  const version = (stringAt(document.content, field) ?? "").replace(/@.*/, "").replace("_", "+");
  if (exactVersion.test(version)) return version;
  throw fieldError(document, field, `write one exact version such as 1.2.3, ${declareChartHint}`);
}

function warnAboutSignature(
  { warn }: ReleaseContext,
  resource: SourceDocument,
  specPath: string,
): void {
  if (fieldAt(resource.content, `${specPath}.verify`))
    warn(locate(resource, "verify:"), "the first install does not verify the chart's signature");
}
