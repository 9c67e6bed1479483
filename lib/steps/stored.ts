/**
 * The formats of what Pulumi's state holds for a step. A later run reads these values, perhaps with
 * another version of phoebe: a preview reads the requests and results, and a step that runs without
 * planned work gets its stored settings and result.
 */

import { z } from "zod";
import { clusterRefSchema, runSettingsSchema } from "../rollout/model/declared.ts";
import { stepInputSchema, stepRecordSchema } from "../rollout/model/step.ts";
import { commandLine } from "../util/command-line.ts";
import { docLink } from "../util/paths.ts";
import { fromStored, type StoredFormat } from "../util/stored.ts";

/** A rollout step's standard input. Before format 4, the step `finish` has no `declared`. */
export const requestFormat = {
  version: 4,
  schema: z.object({
    kind: z.literal("rollout"),
    cluster: clusterRefSchema,
    input: stepInputSchema,
    /** For the Talos API. */
    credentials: z.object({ ca: z.string(), crt: z.string(), key: z.string() }),
    /** What the step's output must not show. */
    secrets: z.array(z.string()).readonly(),
  }),
};

/** A rollout step's `RUN_SETTINGS`. */
export const settingsFormat = { version: 2, schema: runSettingsSchema };

/** A rollout step's standard output. */
export const resultFormat = { version: 2, schema: stepRecordSchema };

/** A schematic step's standard output: the ID that Image Factory has answered. */
export const schematicResultFormat = { version: 1, schema: z.object({ id: z.string() }) };

/**
 * Reads a value from Pulumi's state.
 *
 * @throws {UserError} If its format is newer, or it is damaged.
 */
export const fromState = <T>(format: StoredFormat<T>, stored: unknown): T =>
  fromStored(format, stored, {
    name: "A step's data in Pulumi's state",
    ifDamaged:
      `Import an earlier copy of the state with ${commandLine("stack import")} --file <copy>.\n` +
      "Without a copy, remove the stack and create it again, which adopts the running cluster:\n" +
      `  ${docLink("guides/troubleshoot.md#the-state-is-lost-or-damaged")}`,
  });
