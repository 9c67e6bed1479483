/**
 * `npm run generate:sdk`: writes sdks/talos from talos.schema.json, compiled, so that a fresh clone needs no build step. `npm run check:sdk` fails when
 * that is not what the schema makes.
 */
import { execFileSync } from "node:child_process";
import {
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  symlinkSync,
  writeFileSync,
} from "node:fs";
import { tmpdir } from "node:os";
import { dirname, join, resolve } from "node:path";
import { goEnvironment } from "../lab/tools.ts";

const root = resolve(import.meta.dirname, "..");
const folder = join(import.meta.dirname, "talos");

const generated = execFileSync("go", ["run", "./gen-sdk"], {
  cwd: join(root, "lab/tools/pulumi"),
  env: { ...process.env, ...goEnvironment, GOWORK: "off" },
  input: readFileSync(join(import.meta.dirname, "talos.schema.json")),
  encoding: "utf8",
  maxBuffer: 2 ** 26,
});
const sources = JSON.parse(generated) as Record<string, string>;
const work = mkdtempSync(join(tmpdir(), "sdk-"));
try {
  symlinkSync(join(root, "node_modules"), join(work, "node_modules"));
  write(join(work, "source"), sources);
  const options = [
    "--module",
    "node20",
    "--target",
    "es2022",
    "--declaration",
    "--newLine",
    "lf",
    "--types",
    "node",
    "--skipLibCheck",
  ];
  const paths = ["--outDir", "output", "--rootDir", "source", "source/index.ts"];
  execFileSync(join(root, "node_modules/.bin/tsc"), [...options, ...paths], {
    cwd: work,
    stdio: ["ignore", "inherit", "inherit"],
  });
  const { name, version, description, license, dependencies, pulumi } = JSON.parse(
    sources["package.json"] ?? "",
  );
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
  const wanted: Record<string, string> = {
    ...read(join(work, "output")),
    "package.json": `${JSON.stringify(manifest, undefined, 2)}\n`,
  };
  if (process.argv.includes("--check")) {
    const found = read(folder);
    const differing = [...new Set([...Object.keys(wanted), ...Object.keys(found)])].filter(
      (path) => wanted[path] !== found[path],
    );
    if (differing.length > 0) {
      console.error(
        `sdks/talos is not what the schema makes (run npm run generate:sdk):\n  ${differing.sort().join("\n  ")}`,
      );
      process.exitCode = 1;
    }
  } else {
    rmSync(folder, { recursive: true });
    write(folder, wanted);
  }
} finally {
  rmSync(work, { recursive: true });
}

function write(into: string, files: Record<string, string>): void {
  for (const [path, text] of Object.entries(files)) {
    mkdirSync(dirname(join(into, path)), { recursive: true });
    writeFileSync(join(into, path), text);
  }
}

function read(from: string): Record<string, string> {
  const files = readdirSync(from, { recursive: true, withFileTypes: true }).filter((entry) =>
    entry.isFile(),
  );
  return Object.fromEntries(
    files.map(({ parentPath, name }) => [
      join(parentPath, name).slice(from.length + 1),
      readFileSync(join(parentPath, name), "utf8"),
    ]),
  );
}
