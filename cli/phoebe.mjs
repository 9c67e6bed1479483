#!/usr/bin/env node
// The `phoebe` executable. It runs the sources in a checkout, and `dist/` in the npm package.
import "../lib/util/check-nodejs.mjs";
import { existsSync } from "node:fs";

const main = ["main.ts", "../dist/cli/main.js"]
  .map((path) => new URL(path, import.meta.url))
  .find(existsSync);
if (!main) {
  console.error(
    "phoebe was installed from git without being built. " +
      "Install it without --ignore-scripts, or from a release's tarball.",
  );
  process.exit(1);
}
await import(main.href);
