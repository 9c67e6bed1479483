import type { Arguments } from "../../lib/clients/arguments.ts";
import { type ProgramOptions, runProgram } from "../../lib/clients/process.ts";

/** Like `runProgram`, for arguments that a test has written itself. */
export const runTool = (program: string, args: readonly string[], options?: ProgramOptions) =>
  runProgram(program, args as Arguments, options);
