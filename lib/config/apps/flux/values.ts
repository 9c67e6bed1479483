/**
 * Computes a HelmRelease's values.
 *
 * @see https://fluxcd.io/flux/components/helm/helmreleases/#values
 */

import { deepMerge, isMapping, parseYaml } from "../../../util/yaml.ts";
import {
  fieldAt,
  fieldError,
  listAt,
  locate,
  mappingAt,
  type SourceDocument,
  stringAt,
} from "../documents.ts";
import { assertUnpatched } from "./checks.ts";
import { type ConfigMap, chooseTarget, findConfigMaps } from "./lookup.ts";
import { declareChartHint } from "./patches.ts";
import { type FluxContext, Substitution } from "./variables.ts";

type Values = Record<string, unknown>;

/** A HelmRelease that is being read. */
export interface ReleaseContext extends FluxContext {
  readonly document: SourceDocument;
  /** The namespace of the HelmRelease object, which may differ from the release's. */
  readonly namespace: string;
  /** If only the CRDs are needed, variables and Secrets may stay unknown. */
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

  if (!context.crdsOnly && JSON.stringify(values).includes("ENC[AES256_GCM,")) {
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
  if (fieldAt(reference, "targetPath")) throw refuse(`targetPath of ${name} is not supported`);

  const configMap = findValuesConfigMap(context, name);
  if (configMap) return parseValues(context, configMap, stringAt(reference, "valuesKey"));
  const missing = `the ConfigMap ${name} is not in the repository`;
  if (fieldAt(reference, "optional") !== true) throw refuse(missing);
  context.warn(locate(document, "valuesFrom:"), `${missing}. It is optional, and is left out`);
  return {};
}

function findValuesConfigMap({ repository, document, namespace }: ReleaseContext, name: string) {
  const candidates = findConfigMaps(repository, name, document, namespace);
  const overlay = candidates.find(({ isOverlay }) => isOverlay);
  if (overlay) {
    const detail = `is not supported. Make it a second valuesFrom entry, ${declareChartHint}`;
    throw fieldError(overlay, "configMapGenerator.behavior", detail);
  }
  const configMap = chooseTarget(
    repository,
    { from: document, field: valuesFromField, namespace },
    candidates,
  );
  if (configMap) assertUnpatched(repository, configMap, ["data"]);
  return configMap;
}

function parseValues(context: ReleaseContext, configMap: ConfigMap, key = "values.yaml"): Values {
  const written = mappingAt(configMap.content, "data")[key];
  if (typeof written !== "string") {
    const detail = `the ConfigMap in ${configMap.file} has no key ${key}. Correct valuesKey`;
    throw fieldError(context.document, valuesFromField, detail);
  }
  const source = configMap.files?.get(key) ?? configMap;
  const substitution = new Substitution(context, configMap);
  const text = substitution.inText(written, source);
  const values = parseYaml(source.file, text, { kubernetes: true }) ?? {};
  if (!isMapping(values)) throw fieldError(source, key, "expected a mapping of Helm values");
  if (!context.crdsOnly) substitution.assertResolved(values);
  return values;
}
