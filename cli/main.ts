/** The entry point of the `phoebe` command. */
import "../lib/util/check-nodejs.mjs";

// A static import would be compiled before check-nodejs.mjs has enabled the compile cache.
const { selectInterruptions } = await import("../lib/clients/system.ts");
// Under `nohup`, the terminal may close before a command has read the stack.
selectInterruptions();
const { filterOutput } = await import("../lib/util/output.ts");
const { createProgram } = await import("./program.ts");
filterOutput();
await createProgram().parseAsync();
