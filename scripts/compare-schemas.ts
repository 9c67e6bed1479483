/**
 * Checks that `sdks/talos.schema.json` is a subset of the official Talos package's schema:
 * `TALOS_SCHEMA=<file> npm run check:schema`. Ours may omit resources and properties. Those that it
 * has must match in type and in being required, secret or plain.
 */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { packageRoot } from "../lib/util/paths.ts";

type Json = null | boolean | number | string | Json[] | Fields | undefined;
type Fields = { [key: string]: Json };

const ignoredKeys = new Set(["description", "deprecationMessage", "methods"]);

/** Matches the paths of the maps in which our schema may omit entries of the official one. */
const namedMaps = /(^|\.)(resources|functions|types|variables|properties|inputProperties)$/;

/** These determine how the plugin is found and how code is generated. */
const packageKeys = ["name", "version", "pluginDownloadURL", "meta"];
const contentKeys = ["config", "provider", "types", "resources", "functions"];

const isFields = (value: Json): value is Fields =>
  typeof value === "object" && value !== null && !Array.isArray(value);

const format = (value: Json) => JSON.stringify(value) ?? "nothing";

/** Reduces a field to the part that has to match. `ours` is the object that holds our version. */
function normalize(key: string, value: Json, ours: Fields): Json {
  if (ignoredKeys.has(key)) return undefined;
  if (key === "$ref" && typeof value === "string") return value.replace(/^#types/, "#/types");
  if (key === "language") return isFields(value) ? value.nodejs : undefined;
  if (key === "required") return namesIn(value, ours.properties);
  if (key === "requiredInputs") return namesIn(value, ours.inputProperties);
  return value;
}

function namesIn(list: Json, properties: Json): string[] {
  const names = Array.isArray(list) ? list.map(String) : [];
  return names.filter((name) => isFields(properties) && name in properties).sort();
}

/** Returns one line for each difference between two parts of the schemas. */
function differences(ours: Json, official: Json, path: string): string[] {
  if (!isFields(ours) || !isFields(official)) {
    const isEqual = format(ours) === format(official);
    return isEqual ? [] : [`${path}: ours ${format(ours)}, official ${format(official)}`];
  }
  if (namedMaps.test(path))
    return Object.keys(ours).flatMap((name) =>
      differences(ours[name], official[name], `${path}.${name}`),
    );

  return Object.keys({ ...ours, ...official }).flatMap((key) =>
    differences(
      normalize(key, ours[key], ours),
      normalize(key, official[key], ours),
      `${path}.${key}`,
    ),
  );
}

/** Returns one line for each difference between two whole schemas. */
export function compareSchemas(ours: Fields, official: Fields): string[] {
  return [
    ...packageKeys.flatMap((key) => differences(ours[key] ?? null, official[key] ?? null, key)),
    ...contentKeys.flatMap((key) => differences(ours[key] ?? {}, official[key] ?? {}, key)),
  ];
}

if (import.meta.main) {
  const read = (path: string): Fields => JSON.parse(readFileSync(path, "utf8"));
  const official = process.env.TALOS_SCHEMA;
  const problems = official
    ? compareSchemas(read(join(packageRoot, "sdks/talos.schema.json")), read(official))
    : ["Set TALOS_SCHEMA to a file with the output of `pulumi package get-schema talos`."];
  console.log(problems.join("\n") || "sdks/talos.schema.json matches the official schema.");
  process.exitCode = problems.length > 0 ? 1 : 0;
}
