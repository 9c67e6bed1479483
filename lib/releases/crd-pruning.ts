/**
 * Predicts which stored fields the API server would drop under a new version of a CRD.
 *
 * @see "Field pruning" in
 * https://kubernetes.io/docs/tasks/extend-kubernetes/custom-resources/custom-resource-definitions/
 */
import { isDeepStrictEqual } from "node:util";
import type { KubernetesObject } from "../config/apps/types.ts";
import { quoteIfUnusual } from "../util/quote.ts";
import { isMapping } from "../util/values.ts";
import type { ApiReader } from "./api.ts";

interface Schema {
  readonly properties?: Readonly<Record<string, Schema>>;
  readonly additionalProperties?: Schema | boolean;
  readonly items?: Schema;
  readonly default?: unknown;
  readonly "x-kubernetes-preserve-unknown-fields"?: boolean;
  readonly "x-kubernetes-embedded-resource"?: boolean;
}

/** The parts of a CustomResourceDefinition that decide what is stored. */
export type Crd = KubernetesObject & {
  readonly spec: {
    readonly group: string;
    readonly names: { readonly plural: string };
    readonly conversion?: { readonly strategy: string };
    readonly versions: readonly {
      readonly name: string;
      readonly served: boolean;
      readonly storage: boolean;
      readonly schema?: { readonly openAPIV3Schema?: Schema };
    }[];
  };
};

/**
 * Returns `<crd>: <field> (<an object that has it>)` for each field in use. It shows no values.
 * A field that has the running CRD's default is not in use.
 */
export async function findPrunedFields(api: ApiReader, running: Crd, next: Crd): Promise<string[]> {
  const { group, names, versions } = running.spec;
  const served = versions.filter((each) => each.served);
  const version = served.find((each) => each.storage) ?? served[0];
  if (!version) return [];

  // Without a conversion webhook, objects are also pruned to fit the new storage version.
  const converts = (next.spec.conversion ?? running.spec.conversion)?.strategy === "Webhook";
  const schemas = next.spec.versions
    .filter(({ name, storage }) => name === version.name || (storage && !converts))
    .filter(({ schema }) => !isDeepStrictEqual(schema, version.schema))
    .map(({ schema }) => ({ ...schema?.openAPIV3Schema, "x-kubernetes-embedded-resource": true }));
  if (schemas.length === 0) return [];

  const path = `/apis/${group}/${version.name}/${names.plural}`;
  const { items } = await api.get<{ items: KubernetesObject[] }>(path);
  const examples = new Map<string, string>();
  // Ignore `status`: if fields are pruned from it, controllers write it again.
  for (const { status: _, ...object } of items) {
    const id = [object.metadata.namespace, object.metadata.name].filter(Boolean).join("/");
    const inUse = withoutDefaults(object, version.schema?.openAPIV3Schema);
    for (const field of schemas.flatMap((schema) => unknownFields(inUse, schema, "")))
      examples.set(field, id);
  }
  return [...examples].map(([field, id]) => `${running.metadata.name}: ${field} (${id})`);
}

/**
 * Removes the fields that the API server would fill in again with the same value. `managedFields`
 * cannot identify these fields, because whoever creates an object also owns its defaults.
 */
function withoutDefaults(value: unknown, schema: Schema = {}): unknown {
  if (Array.isArray(value)) return value.map((item) => withoutDefaults(item, schema.items));
  if (!isMapping(value)) return value;
  const { properties, additionalProperties } = schema;
  const ofMap = typeof additionalProperties === "object" ? additionalProperties : undefined;
  return Object.fromEntries(
    Object.entries(value).flatMap(([key, child]) => {
      const property = properties?.[key];
      const rest = withoutDefaults(child, property ?? ofMap);
      // The API server also fills in the fields inside a default.
      const isDefault = isDeepStrictEqual(rest, withoutDefaults(property?.default, property));
      return isDefault ? [] : [[key, rest]];
    }),
  );
}

function unknownFields(value: unknown, schema: Schema, path: string): string[] {
  if (typeof value !== "object" || value === null) return [];
  const { items, properties, additionalProperties } = schema;
  if (Array.isArray(value))
    return items ? value.flatMap((item) => unknownFields(item, items, `${path}[]`)) : [];

  const implicit = schema["x-kubernetes-embedded-resource"]
    ? ["apiVersion", "kind", "metadata"]
    : [];
  return Object.entries(value)
    .filter(([key]) => !implicit.includes(key))
    .flatMap(([key, child]) => {
      const known = properties?.[key] ?? additionalProperties;
      // The object's author chooses the keys of a map, which can have line breaks.
      const field = `${path}.${quoteIfUnusual(key)}`;
      if (typeof known === "object") return unknownFields(child, known, field);
      return known || schema["x-kubernetes-preserve-unknown-fields"] ? [] : [field];
    });
}
