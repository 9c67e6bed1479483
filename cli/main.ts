/** The entry point of the `phoebe` command. */
import "../config/check-nodejs.mjs";

// A static import would be compiled before check-nodejs.mjs has enabled the compile cache.
const { filterOutput } = await import("../clients/output.ts");
const { createProgram } = await import("./program.ts");
filterOutput();
await createProgram().parseAsync();
