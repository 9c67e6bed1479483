/** `npm run generate:reference`: writes `docs/reference/`. A test fails if it is out of date. */
import { writeFileSync } from "node:fs";
import { referencePages } from "./reference/pages.ts";

for (const [file, text] of referencePages()) writeFileSync(file, text);
