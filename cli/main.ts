#!/usr/bin/env node
/** The entry point of the `phoebe` command. */
import "../config/check-nodejs.mjs";
import { createProgram } from "./program.ts";

await createProgram().parseAsync();
