/**
 * The stored formats, and their frozen fixtures in this folder. A fixture is what a released version
 * of phoebe has written, so it is never edited. CONTRIBUTING.md says how to add one.
 */
import { readFileSync } from "node:fs";
import { z } from "zod";
import { machinesFormat } from "../../lib/config/from-program.ts";
import { appliedFormat } from "../../lib/operations/team/applied.ts";
import { finishedFormat } from "../../lib/operations/team/follows.ts";
import { leaseFormat } from "../../lib/rollout/gates/lease.ts";
import { baselineFormat } from "../../lib/rollout/model/baseline.ts";
import { recordFormat } from "../../lib/rollout/model/node-record.ts";
import { restoreFormat, restoreMarkFormat } from "../../lib/rollout/model/restore-record.ts";
import {
  requestFormat,
  resultFormat,
  schematicResultFormat,
  settingsFormat,
} from "../../lib/steps/stored.ts";
import type { StoredFormat } from "../../lib/util/stored.ts";
import type { Json } from "../simulation/model/machine-config.ts";

/** Each format, by the name of its fixtures. */
export const formats = {
  baseline: baselineFormat,
  record: recordFormat,
  lease: leaseFormat,
  restore: restoreFormat,
  restoreMark: restoreMarkFormat,
  request: requestFormat,
  settings: settingsFormat,
  result: resultFormat,
  schematicResult: schematicResultFormat,
  applied: appliedFormat,
  finished: finishedFormat,
  machines: machinesFormat,
};

/** The name of a format. */
export type FormatName = keyof typeof formats;

/** One version of a format: its fields, and values that were stored in it. */
interface Fixture {
  readonly fields: readonly string[];
  readonly samples: Readonly<Record<string, Json>>;
}

/** Reads the fixture of one version of a format. */
export const readFixture = (name: FormatName, version: number): Fixture =>
  JSON.parse(readFileSync(new URL(`${name}.v${version}.json`, import.meta.url), "utf8"));

/** Lists each field of a format with its type, such as `changes[].kind: upgrade|config`. */
export function listFields({ schema }: StoredFormat<unknown>): string[] {
  const walk = (node: Json, path: string): string[] => {
    const { properties, required = [], items, additionalProperties, oneOf, anyOf } = node;
    if (oneOf ?? anyOf)
      return (oneOf ?? anyOf).flatMap((variant: Json) =>
        walk(variant, `${path}(${variant.properties?.kind?.const ?? ""})`),
      );
    if (properties)
      return Object.entries(properties).flatMap(([key, child]) =>
        walk(child, `${path}${path && "."}${key}${required.includes(key) ? "" : "?"}`),
      );
    if (items) return walk(items, `${path}[]`);
    if (additionalProperties) return walk(additionalProperties, `${path}.*`);
    return [`${path}: ${node.enum?.join("|") ?? node.const ?? node.pattern ?? node.type}`];
  };
  return walk(z.toJSONSchema(schema), "").sort();
}
