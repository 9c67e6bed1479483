/** The entry point of `npm run lab`. Run by its path, it works on the project in the current folder. */
import "../lib/util/check-nodejs.mjs";

// A static import would be compiled before check-nodejs.mjs has enabled the compile cache.
const { filterOutput } = await import("../lib/util/output.ts");
const { createLabProgram } = await import("./cli.ts");
filterOutput();
await createLabProgram().parseAsync();
