/** The entry point of the `phoebe` command. */
import "../config/check-nodejs.mjs";

// A static import would be compiled before check-nodejs.mjs has enabled the compile cache.
const { createProgram } = await import("./program.ts");
await createProgram().parseAsync();
