/**
 * Computes a HelmRelease's values.
 *
 * @see https://fluxcd.io/flux/components/helm/helmreleases/#values
 */

import { deepMerge, isMapping } from "../../../util/values.ts";
import { parseYaml } from "../../../util/yaml.ts";
import {
  fieldAt,
  fieldError,
  listAt,
  locate,
  mappingAt,
  type SourceDocument,
  stringAt,
} from "../documents.ts";
import type { Applied } from "./sync.ts";
import type { FluxContext } from "./tree.ts";

/** The workaround that ends each error about a Flux feature that phoebe cannot evaluate. */
export const declareChartHint =
  "or replace helmRelease in release.yaml with chart, version, repository and a values.yaml";

type Values = Record<string, unknown>;

/** A HelmRelease that is being read. */
export interface ReleaseContext extends FluxContext {
  readonly object: Applied;
  /** The same object, with its variables substituted. */
  readonly document: SourceDocument;
  /** The namespace of the HelmRelease object, which may differ from the release's. */
  readonly namespace: string;
  /** If only the CRDs are needed, variables and values from the cluster may stay unknown. */
  readonly crdsOnly: boolean;
}

const valuesFromField = "spec.valuesFrom";

/** Merges the `valuesFrom` entries in order, then `values`. */
export function readValues(context: ReleaseContext): Values {
  const { document } = context;
  const values = [
    ...listAt(document.content, valuesFromField).map((reference) =>
      readReference(context, reference),
    ),
    mappingAt(document.content, "spec.values"),
  ].reduce(deepMerge, {});
  if (context.crdsOnly) return context.tree.substitution.restore(values);

  context.tree.substitution.assertKnown(context.file, values);
  if (JSON.stringify(values).includes("ENC[AES256_GCM,")) {
    const detail = `has encrypted values. Have the chart read a Secret, ${declareChartHint}`;
    throw fieldError(document, "spec", detail);
  }
  return values;
}

function readReference(context: ReleaseContext, reference: unknown): Values {
  const { document, crdsOnly } = context;
  const [kind, name = ""] = [stringAt(reference, "kind"), stringAt(reference, "name")];
  const refuse = (reason: string) =>
    fieldError(
      document,
      valuesFromField,
      `${reason}. Move its values to spec.values, ${declareChartHint}`,
    );

  if (kind !== "ConfigMap") {
    if (crdsOnly) return {};
    const detail = `phoebe does not read the ${kind} ${name}. Have the chart read it`;
    throw fieldError(document, valuesFromField, `${detail}, ${declareChartHint}`);
  }
  if (fieldAt(reference, "targetPath")) {
    if (crdsOnly) return {};
    throw refuse(`targetPath of ${name} is not supported`);
  }

  const { tree, namespace } = context;
  tree.substitution.assertKnown(context.file, reference);
  const configMap = tree.find({ kind, name, namespace }, context.object);
  if (configMap)
    return parseValues(context, tree.resolve(configMap, context), stringAt(reference, "valuesKey"));
  if (crdsOnly) return {};
  const missing = `the ConfigMap ${namespace}/${name} is not among the objects that Flux applies`;
  if (fieldAt(reference, "optional") !== true) throw refuse(missing);
  context.warn(locate(document, "valuesFrom:"), `${missing}. It is optional, and is left out`);
  return {};
}

function parseValues(context: ReleaseContext, configMap: SourceDocument, key = "values.yaml") {
  const text = mappingAt(configMap.content, "data")[key];
  if (typeof text !== "string") {
    const detail = `the ConfigMap in ${configMap.file} has no key ${key}. Correct valuesKey`;
    throw fieldError(context.document, valuesFromField, detail);
  }
  const values = parseYaml(`${key} in ${configMap.file}`, text, { kubernetes: true }) ?? {};
  if (!isMapping(values)) throw fieldError(configMap, key, "expected a mapping of Helm values");
  return values;
}

/**
 * Merges an overlay into values. `null` removes a key, so that the chart's default applies.
 *
 * @see https://www.rfc-editor.org/rfc/rfc7386
 */
export function applyOverlay(values: unknown, overlay: Values): Values {
  const result = isMapping(values) ? { ...values } : {};
  for (const [key, value] of Object.entries(overlay)) {
    if (value === null) delete result[key];
    else result[key] = isMapping(value) ? applyOverlay(result[key], value) : value;
  }
  return result;
}
