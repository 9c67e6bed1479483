/**
 * Makes Node.js load each bundle in place of its entry point, in this repository or a copy of it.
 * `build.ts` compiles this file into the bundles' folder.
 */
import { registerHooks } from "node:module";
import { dirname, join } from "node:path";
import { fileURLToPath, pathToFileURL } from "node:url";
import { bundles } from "./entries.ts";

const entries = bundles.flat();

registerHooks({
  resolve(specifier, context, next) {
    const resolved = next(specifier, context);
    const entry = entries.find((path) => resolved.url.endsWith(`/${path}`));
    if (!entry) return resolved;

    const checkout = resolved.url.slice(0, -entry.length);
    const metaOfSource = (path: string) => {
      const filename = fileURLToPath(checkout + path);
      return { url: checkout + path, filename, dirname: dirname(filename) };
    };
    Object.assign(globalThis, { metaOfSource });
    return { url: pathToFileURL(join(import.meta.dirname, `${entry}.mjs`)).href, format: "module" };
  },
});
