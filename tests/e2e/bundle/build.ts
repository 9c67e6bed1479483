/**
 * Vitest's global setup for the end-to-end tests. They start the program, its steps and the commands
 * thousands of times, and each start would load hundreds of modules. So the sources are bundled
 * once, and `preload.ts` loads the bundles in their place. Unlike the package, these bundles behave
 * as a checkout of the repository does.
 */
import { join, relative } from "node:path";
import { build, type Plugin } from "rolldown";
import type { TestProject } from "vitest/node";
import { packageRoot } from "../../../lib/util/paths.ts";
import { externalPackages } from "../../../scripts/package-files.ts";
import { bundles } from "./entries.ts";

declare module "vitest" {
  interface ProvidedContext {
    /** The variables with which a process runs the bundles. Without them, it runs the sources. */
    bundleVariables?: Record<string, string>;
  }
}

const folder = join(packageRoot, "node_modules/.cache/e2e");

/** Gives each module the `import.meta` of its source file, from which phoebe locates its files. */
const keepLocations: Plugin = {
  name: "keep-locations",
  transform(code, id) {
    const file = relative(packageRoot, id);
    if (file.includes("node_modules") || !code.includes("import.meta")) return;
    return code.replaceAll("import.meta", `globalThis.metaOfSource(${JSON.stringify(file)})`);
  },
};

export async function setup(project: TestProject): Promise<void> {
  for (const [index, entries] of bundles.entries())
    await build({
      cwd: packageRoot,
      input: Object.fromEntries(entries.map((entry) => [entry, entry])),
      platform: "node",
      // The lab's plugins share the last two with Pulumi's SDK.
      external: [...externalPackages, "@grpc/grpc-js", /^google-protobuf/],
      plugins: [keepLocations],
      output: { dir: folder, entryFileNames: "[name].mjs", chunkFileNames: `${index}/[name].mjs` },
    });

  const file = join(folder, "preload.cjs");
  const input = join(import.meta.dirname, "preload.ts");
  await build({ input, platform: "node", output: { file, format: "cjs" } });
  project.provide("bundleVariables", { NODE_OPTIONS: `--require=${JSON.stringify(file)}` });
}
