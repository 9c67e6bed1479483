/** Finds a HelmRelease's chart through its OCIRepository, HelmRepository or HelmChart. */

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
import { declareChartHint, type ReleaseContext } from "./values.ts";

const chartFields = ["url", "ref", "chart", "version", "sourceRef"].map((key) => `spec.${key}`);

/**
 * Returns the name, version and repository of a HelmRelease's chart.
 *
 * @throws {ConfigError} Unless the repository names one exact version of a packaged chart.
 */
export function readChart(context: ReleaseContext): ChartRef {
  const { document } = context;
  if (!fieldAt(document.content, "spec.chartRef"))
    return readChartSpec(context, document, "spec.chart.spec");

  const source = findSource(context, document, "spec.chartRef", ["OCIRepository", "HelmChart"]);
  if (kindOf(source) === "OCIRepository") return readOciRepository(context, source);
  const namespace = stringAt(document.content, "spec.chartRef.namespace") ?? context.namespace;
  return readChartSpec({ ...context, namespace }, source, "spec");
}

function findSource(
  context: ReleaseContext,
  from: SourceDocument,
  field: string,
  kinds: readonly string[],
): SourceDocument {
  const { tree } = context;
  const [kind = "", name = "", namespace = context.namespace] = ["kind", "name", "namespace"].map(
    (key) => stringAt(from.content, `${field}.${key}`),
  );
  if (!kinds.includes(kind))
    throw fieldError(from, `${field}.kind`, `use ${kinds.join(" or ")}, ${declareChartHint}`);

  const found = tree.find({ kind, name, namespace }, context.object);
  if (!found) {
    const missing = `the ${kind} ${namespace}/${name} is not among the objects that Flux applies`;
    throw fieldError(from, field, `${missing}. Add its manifest, ${declareChartHint}`);
  }
  const source = tree.resolve(found, context);
  tree.substitution.assertKnown(
    context.file,
    chartFields.map((key) => fieldAt(source.content, key)),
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
    repository: readUrl(source),
  };
}

function readOciRepository(context: ReleaseContext, source: SourceDocument): ChartRef {
  const url = readUrl(source);
  const ref = (key: string) => stringAt(source.content, `spec.ref.${key}`);
  warnAboutSignature(context, source, "spec");
  return {
    chart: url.slice(url.lastIndexOf("/") + 1),
    repository: url.slice(0, url.lastIndexOf("/")),
    version: readVersion(source, ref("semver") ? "spec.ref.semver" : "spec.ref.tag"),
    manifestDigest: ref("digest") ?? ref("tag")?.split("@")[1],
  };
}

function readUrl(source: SourceDocument): string {
  const url = stringAt(source.content, "spec.url") ?? "";
  if (!/^(https?|oci):\/\/[^@\s]+$/.test(url))
    throw fieldError(source, "spec.url", "expected https://… or oci://… without credentials");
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
