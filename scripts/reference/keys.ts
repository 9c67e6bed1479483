/** Documents the keys of a JSON Schema. */
import { code, sentence, table } from "./markdown.ts";

/** The JSON Schema keywords that the reference shows. */
export interface JsonSchema {
  readonly type?: string | readonly string[];
  readonly description?: string;
  readonly default?: unknown;
  readonly enum?: readonly string[];
  readonly anyOf?: readonly JsonSchema[];
  readonly items?: JsonSchema;
  readonly properties?: Readonly<Record<string, JsonSchema>>;
  readonly required?: readonly string[];
}

/**
 * Returns Markdown blocks: a table of the schema's keys, then a section for each nested mapping.
 *
 * @param path - The schema's position in the file, such as `nodes[]`. Empty at the top level.
 * @throws If a key has no description.
 */
export function documentKeys(schema: JsonSchema, path = ""): string[] {
  if (schema.anyOf) return joinMappings(schema.anyOf).flatMap((each) => documentKeys(each, path));
  if (schema.items) return documentKeys(schema.items, `${path}[]`);
  if (!schema.properties) return [];

  const properties = Object.entries(schema.properties);
  const pathOf = (key: string) => (path ? `${path}.${key}` : key);
  const rows = properties.map(([key, value]) => {
    if (!value.description) throw new Error(`${pathOf(key)} needs .describe() in its schema`);
    const ending = schema.required?.includes(key) ? " **Required.**" : formatDefault(value.default);
    return [code(key), formatType(value), sentence(value.description) + ending];
  });
  return [
    path && `### ${code(path)}`,
    table(["Key", "Type", "Description"], rows),
    ...properties.flatMap(([key, value]) => documentKeys(value, pathOf(key))),
  ];
}

/** Joins the variants that are mappings, so that they share a section. None of their keys is required. */
function joinMappings(variants: readonly JsonSchema[]): readonly JsonSchema[] {
  const mappings = variants.flatMap(({ properties }) => properties ?? []);
  if (mappings.length < 2) return variants;
  const others = variants.filter(({ properties }) => !properties);
  return [...others, { properties: Object.assign({}, ...mappings) }];
}

function formatDefault(value: unknown): string {
  if (value === undefined) return "";
  return ` Default: ${code(typeof value === "string" ? value : JSON.stringify(value))}.`;
}

function formatType(schema: JsonSchema): string {
  if (schema.enum) return schema.enum.map(code).join(", ");
  if (schema.anyOf) return [...new Set(schema.anyOf.map(formatType))].join(" or ");
  if (schema.items) return `list (${formatType(schema.items)})`;
  // A second type only allows the same value in quotes.
  const [type = "any"] = [schema.type].flat();
  return type === "object" ? "mapping" : type;
}
