/**
 * Generates `sdks/talos` from `sdks/talos.schema.json`. The SDK is committed compiled, so that a
 * fresh clone needs no build step. With `--check`, fails if the committed SDK is out of date.
 */
import {
  mkdtempDisposableSync,
  readdirSync,
  readFileSync,
  rmSync,
  symlinkSync,
  writeFileSync,
} from "node:fs";
import { tmpdir } from "node:os";
import { join, relative } from "node:path";
import { execa } from "execa";
import { goEnvironment } from "../lab/go.ts";
import { ensureGo } from "../lab/install-tools.ts";
import { writeFiles } from "../lib/util/files.ts";
import { packageRoot } from "../lib/util/paths.ts";

/** File contents by relative path. */
type Files = Record<string, string>;

const sdkFolder = join(packageRoot, "sdks/talos");
const compilerOptions = {
  module: "node20",
  target: "es2022",
  declaration: true,
  newLine: "lf",
  types: ["node"],
  skipLibCheck: true,
  rootDir: "source",
  outDir: "output",
};

async function generateSources(): Promise<Files> {
  const { stdout } = await execa("go", ["run", "./gen-sdk"], {
    cwd: join(packageRoot, "lab/tools/pulumi"),
    env: { ...goEnvironment, GOWORK: "off" },
    inputFile: join(packageRoot, "sdks/talos.schema.json"),
  });
  return JSON.parse(stdout);
}

async function compile(sources: Files): Promise<Files> {
  using folder = mkdtempDisposableSync(join(tmpdir(), "sdk-"));
  symlinkSync(join(packageRoot, "node_modules"), join(folder.path, "node_modules"));
  writeFiles(join(folder.path, "source"), Object.entries(sources));
  const config = { compilerOptions, files: ["source/index.ts"] };
  writeFileSync(join(folder.path, "tsconfig.json"), JSON.stringify(config));
  await execa("tsc", { cwd: folder.path, preferLocal: true, stdio: "inherit" });
  return readFiles(join(folder.path, "output"));
}

/** Drops the generated manifest's build script and development dependencies. */
function compiledManifest(generated: string): string {
  const { name, version, description, license, dependencies, pulumi } = JSON.parse(generated);
  const manifest = {
    name,
    version,
    private: true,
    description,
    license,
    main: "index.js",
    types: "index.d.ts",
    dependencies,
    pulumi,
  };
  return `${JSON.stringify(manifest, undefined, 2)}\n`;
}

function readFiles(folder: string): Files {
  const paths = readdirSync(folder, { recursive: true, withFileTypes: true })
    .filter((entry) => entry.isFile())
    .map(({ parentPath, name }) => join(parentPath, name));
  return Object.fromEntries(
    paths.map((path) => [relative(folder, path), readFileSync(path, "utf8")]),
  );
}

function check(expected: Files): void {
  const actual = readFiles(sdkFolder);
  const stale = Object.keys({ ...expected, ...actual }).filter(
    (path) => expected[path] !== actual[path],
  );
  if (stale.length === 0) return;
  console.error(`sdks/talos is out of date. Run npm run generate:sdk.\n  ${stale.join("\n  ")}`);
  process.exitCode = 1;
}

await ensureGo();
const sources = await generateSources();
const sdk = {
  ...(await compile(sources)),
  "package.json": compiledManifest(sources["package.json"] ?? ""),
};
if (process.argv.includes("--check")) check(sdk);
else {
  rmSync(sdkFolder, { recursive: true });
  writeFiles(sdkFolder, Object.entries(sdk));
}
