/** Builds the lab's tools from source. */
import { readFileSync, renameSync } from "node:fs";
import { basename, join } from "node:path";
import { UserError } from "../lib/util/errors.ts";
import { packageRoot } from "../lib/util/paths.ts";
import { type GoSource, newestGoModule } from "./tools.ts";

/** Use this for every Go command: different flags would miss Go's build cache. */
export const goEnvironment = {
  // -l turns inlining off, which saves a fifth of the compile time. The standard library keeps it,
  // because the tools spend most of their time there.
  GOFLAGS: "-trimpath -buildvcs=false '-gcflags=all=-dwarf=false -l' -gcflags=std=-dwarf=false",
  // Collecting garbage only at the memory limit saves a quarter of the compile time.
  GOGC: "off",
  GOMEMLIMIT: "1500MiB",
  CGO_ENABLED: "0",
};

/**
 * Whether the PATH has a Go that can build every module. Go itself decides, because an older Go may
 * switch to a newer one, depending on `GOTOOLCHAIN`.
 */
export const hasUsableGo = () =>
  runGo(newestGoModule, ["list", "-m"]).then(
    () => true,
    () => false,
  );

/**
 * Builds a module's executables into a folder. Call `ensureGo` first.
 *
 * @throws {UserError} If the build fails.
 */
export async function buildInto(folder: string, source: GoSource): Promise<void> {
  const { module, packages, variables = {} } = source;
  const assignments = Object.entries(variables).map(([name, value]) => `-X ${name}=${value}`);
  const ldflags = ["-s -w", ...assignments].join(" ");
  await runGo(module, [
    "build",
    "-ldflags",
    ldflags,
    "-o",
    `${folder}/`,
    ...Object.values(packages),
  ]);

  for (const [program, path] of Object.entries(packages)) {
    // Go names an executable after its package, without the major version.
    const built = basename(path === "." ? module : path.replace(/\/v\d+$/, ""));
    renameSync(join(folder, built), join(folder, program));
  }
}

const workspace = join(packageRoot, "lab/go.work");

/** Whether a module is in `lab/go.work`, whose modules share the versions of their libraries. */
export const isInWorkspace = (module: string) =>
  readFileSync(workspace, "utf8").includes(`./${module}\n`);

async function runGo(module: string, args: readonly string[]): Promise<void> {
  // Most lab commands build nothing, and start faster without this import.
  const { execa } = await import("execa");
  const cwd = join(packageRoot, "lab", module);
  const env = { ...goEnvironment, GOWORK: isInWorkspace(module) ? workspace : "off" };

  const { failed, stderr } = await execa("go", args, { cwd, env, reject: false });
  if (failed)
    throw new UserError(`go build failed in ${cwd}:\n${stderr.split("\n").slice(-15).join("\n")}`);
}
