/** `npm run generate:schema`: writes the JSON Schemas that editors use to check YAML files. */
import { writeFileSync } from "node:fs";
import { z } from "zod";
import { fluxFileSchema, releaseSchema } from "../lib/config/apps/schemas.ts";
import { stackFileSchema } from "../lib/config/schema.ts";

const toJsonSchema = (schema: z.ZodType) =>
  z.toJSONSchema(schema, { io: "input", target: "draft-7" });

const schemas = {
  phoebe: stackFileSchema("phoebe"),
  flux: toJsonSchema(fluxFileSchema),
  release: { ...toJsonSchema(releaseSchema), title: "A Helm release" },
};
for (const [name, schema] of Object.entries(schemas))
  writeFileSync(`schemas/${name}.schema.json`, `${JSON.stringify(schema, null, 2)}\n`);
