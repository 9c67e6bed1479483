/** Provides the machine simulator, the Go program in `lab/machines`. */
import { globSync, mkdirSync, readFileSync, renameSync, rmSync, statSync } from "node:fs";
import { join } from "node:path";
import { isSourceCheckout, packageRoot } from "../lib/util/paths.ts";
import { buildInto } from "./go.ts";
import { ensureTools } from "./install-tools.ts";
import { withStatus } from "./log.ts";
import { arch, programOf, type Tool } from "./tools.ts";

/** The npm package's {@link SimulatorManifest}, which is written when the package is built. */
export const simulatorManifest = "lab/simulator.json";

/**
 * `version` is a digest of the sources. Only a release has downloads, one per architecture. Their
 * checksums are in the package, so the user's lock file covers them.
 */
export type SimulatorManifest = Pick<Tool, "version" | "downloads">;

const source = { module: "machines", packages: { machines: "." } };

/** Lists the files that the simulator is built from, relative to the package root. */
export function simulatorSources(): string[] {
  return globSync("lab/{go.work,machines/**/*.{go,mod,sum,yaml}}", { cwd: packageRoot })
    .filter((file) => !file.endsWith("_test.go"))
    .sort();
}

function readPackagedSimulator(): Tool {
  const text = readFileSync(join(packageRoot, simulatorManifest), "utf8");
  const { version, downloads } = JSON.parse(text) as SimulatorManifest;
  const forThisComputer = downloads.filter(({ url }) => url.endsWith(`-${arch}`));
  return { name: "machines", version, downloads: forThisComputer, source };
}

/** The simulator as a tool to download or build. Undefined in a git checkout of phoebe. */
export const packagedSimulator = isSourceCheckout ? undefined : readPackagedSimulator();

/** The path of the simulator's executable. */
export const simulatorPath = packagedSimulator
  ? programOf(packagedSimulator)
  : join(packageRoot, ".lab/bin/machines");

const modifiedAt = (path: string) => statSync(path, { throwIfNoEntry: false })?.mtimeMs ?? 0;

/** Downloads or builds the simulator if it is missing, or older than a checkout's sources. */
export async function ensureSimulator(): Promise<void> {
  if (packagedSimulator) return ensureTools([packagedSimulator]);
  const builtAt = modifiedAt(simulatorPath);
  if (simulatorSources().every((file) => modifiedAt(join(packageRoot, file)) <= builtAt)) return;

  const staging = `${simulatorPath}.${process.pid}`;
  mkdirSync(staging, { recursive: true });
  try {
    await withStatus("building the machine simulator", "built the machine simulator", () =>
      buildInto(staging, source),
    );
    renameSync(join(staging, "machines"), simulatorPath);
  } finally {
    rmSync(staging, { recursive: true });
  }
}
