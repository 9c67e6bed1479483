/** `npm run generate:schema`: the JSON Schemas by which editors check stack files and release.yaml. */
import { writeFileSync } from "node:fs";
import { z } from "zod";
import { releaseSchema } from "../config/apps.ts";
import { stackFileSchema } from "../config/schema.ts";

const release = {
  ...z.toJSONSchema(releaseSchema, { io: "input", target: "draft-7" }),
  title: "A Helm release",
};
for (const [file, schema] of Object.entries({
  "phoebe.schema.json": stackFileSchema("phoebe"),
  "release.schema.json": release,
})) {
  writeFileSync(file, `${JSON.stringify(schema, null, 2)}\n`);
}
