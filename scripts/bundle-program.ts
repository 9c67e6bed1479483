/**
 * Bundles the code that a user's Pulumi program imports. Loading it as several hundred separate
 * modules adds about a twentieth to a `pulumi preview` (`npm run bench`).
 */
import { globSync, mkdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { rolldown } from "rolldown";

/**
 * Pulumi's packages must be shared with the user's program. The others are loaded only on demand,
 * and 1Password's reads a WebAssembly file from its own folder.
 */
const externalPackages = [/^@pulumi(verse)?\//, "@1password/sdk", "socks"];

/** Replaces the compiled modules in `<dist>/components` with a bundle. Their types are kept. */
export async function bundleProgram(dist: string): Promise<void> {
  const components = join(dist, "components");
  const input = join(components, "index.js");
  // The bundle must be two levels below dist/, because lib/util/paths.ts locates files from there.
  const folder = join(components, "bundle");
  const bundle = await rolldown({ input, platform: "node", external: externalPackages });
  const { output } = await bundle.generate().finally(() => bundle.close());
  const chunks = output.filter((file) => file.type === "chunk");

  for (const file of globSync("**/*.js", { cwd: components })) rmSync(join(components, file));
  writeFileSync(input, 'export * from "./bundle/index.js";\n');
  mkdirSync(folder);
  for (const { fileName, code } of chunks) writeFileSync(join(folder, fileName), code);
  const licenses = collectLicenses(
    chunks.flatMap(({ moduleIds }) => moduleIds),
    dist,
  );
  writeFileSync(join(folder, "THIRD-PARTY-LICENSES.txt"), licenses);
}

/** Returns the license texts of the npm packages that these files, outside `dist`, belong to. */
function collectLicenses(files: readonly string[], dist: string): string {
  const packageFolders = files
    .filter((file) => !file.startsWith(dist))
    .flatMap((file) => /^.*\/node_modules\/(@[^/]+\/)?[^/]+/.exec(file)?.[0] ?? []);
  return [...new Set(packageFolders)].sort().map(readLicense).join("\n");
}

function readLicense(packageFolder: string): string {
  const read = (file: string) => readFileSync(join(packageFolder, file), "utf8");
  const { name, version } = JSON.parse(read("package.json"));
  const [licenseFile] = globSync("{LICENSE,license}*", { cwd: packageFolder });
  if (!licenseFile) throw new Error(`${name} cannot be bundled: it has no license file`);
  return `== ${name} ${version} ==\n\n${read(licenseFile)}`;
}
