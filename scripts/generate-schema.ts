/** `npm run generate:schema`: the JSON Schemas by which editors check stack files and release.yaml. */
import { writeFileSync } from "node:fs";
import { z } from "zod";
import { fluxFileSchema, releaseSchema } from "../config/app-schemas.ts";
import { stackFileSchema } from "../config/schema.ts";

const release = {
  ...z.toJSONSchema(releaseSchema, { io: "input", target: "draft-7" }),
  title: "A Helm release",
};
for (const [file, schema] of Object.entries({
  "schemas/phoebe.schema.json": stackFileSchema("phoebe"),
  "schemas/flux.schema.json": z.toJSONSchema(fluxFileSchema, { io: "input", target: "draft-7" }),
  "schemas/release.schema.json": release,
})) {
  writeFileSync(file, `${JSON.stringify(schema, null, 2)}\n`);
}
