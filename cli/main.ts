/** The entry point of the `phoebe` command. */
import "../lib/util/check-nodejs.mjs";

// A static import would be compiled before check-nodejs.mjs has enabled the compile cache.
const { filterOutput } = await import("../lib/util/output.ts");
const { createProgram } = await import("./program.ts");
filterOutput();
const program = createProgram();
// The library adds the command `complete`, which prints a shell's script and answers that script.
if (process.argv[2] === "complete") (await import("@bomb.sh/tab/commander")).default(program);
await program.parseAsync();
