/** The entry point of the `phoebe` command. */
import "../lib/util/check-nodejs.mjs";

// A static import would be compiled before check-nodejs.mjs has enabled the compile cache.
const { filterOutput } = await import("../lib/util/output.ts");
const { createProgram } = await import("./program.ts");
filterOutput();
await createProgram().parseAsync();
