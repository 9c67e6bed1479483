#!/usr/bin/env node
// The `phoebe` executable. It runs the sources in a checkout, and `dist/` in the npm package.
import "../config/check-nodejs.mjs";
import { existsSync } from "node:fs";

const source = new URL("main.ts", import.meta.url);
await import(existsSync(source) ? source.href : "../dist/cli/main.js");
