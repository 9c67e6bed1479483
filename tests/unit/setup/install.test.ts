/** What phoebe asks of npm. `tests/e2e/package.test.ts` installs with the real npm. */
import { globSync } from "node:fs";
import { join } from "node:path";
import { afterEach, expect, test, vi } from "vitest";
import { writeScript } from "../../../lab/shell.ts";
import { readText } from "../../../lib/util/reader.ts";
import manifest from "../../../package.json" with { type: "json" };
import { manifestWithPhoebe, project } from "../../support/project.ts";

const running = vi.hoisted(() => ({ folder: "" }));
vi.mock("../../../lib/util/paths.ts", async (importOriginal) => ({
  ...(await importOriginal()),
  isSourceCheckout: false,
  get packageRoot() {
    return `${running.folder}/dist`;
  },
}));
afterEach(() => {
  vi.useRealTimers();
  vi.unstubAllEnvs();
  vi.restoreAllMocks();
});

const published = { name: "@example/talos", version: "1.2.3", private: undefined };
const oldTarball = "phoebe-0.1.0-00000000.tgz";
const workingNpm = 'if [ "$1" = pack ]; then echo > packed.tgz; else echo "$@" > npm.log; fi';

/** Loads the installer as a part of a package with these fields, and puts a fake npm on the PATH. */
function installerOf(fields: object, npm = workingNpm) {
  running.folder = project({ "package.json": JSON.stringify({ ...manifest, ...fields }) });
  writeScript(join(running.folder, "npm"), [npm]);
  vi.stubEnv("PATH", `${running.folder}:${process.env.PATH}`);
  for (const method of ["log", "error"] as const) vi.spyOn(console, method).mockReturnValue();
  vi.resetModules();
  return import("../../../cli/install.ts");
}

test("a published package is installed in its own version, under the name phoebe", async () => {
  const root = project();
  const commands = await (await installerOf(published)).installIfMissing(root);
  expect(readText(root, "npm.log")).toMatch(/--save-exact .* phoebe@npm:@example\/talos@1.2.3\n/);
  expect(commands).toEqual(['export PATH="$PWD/node_modules/.bin:$PATH"']);
});

test("an unpublished package is never requested from a registry", async () => {
  const root = project({ [oldTarball]: "" });
  await (await installerOf({})).install(root);
  expect(readText(root, "npm.log")).toContain(` phoebe@file:${globSync("*.tgz", { cwd: root })}\n`);
});

test.each([
  [{}, manifest.dependencies["@pulumi/pulumi"]],
  [{ "@pulumi/pulumi": "3.999.0" }, "3.999.0"],
])("with the dependencies %j, a project has Pulumi's SDK %s", async (dependencies, version) => {
  const root = project({ "package.json": JSON.stringify({ dependencies }) });
  await (await installerOf(published)).install(root);
  expect(JSON.parse(readText(root, "package.json")).dependencies["@pulumi/pulumi"]).toBe(version);
});

test.each([
  ["a project that has phoebe", manifestWithPhoebe],
  ["phoebe's own repository", JSON.stringify(manifest)],
])("%s is left as it is", async (_, text) => {
  const root = project({ "package.json": text });
  expect(await (await installerOf(published, "exit 1")).installIfMissing(root)).toEqual([]);
  expect(readText(root, "package.json")).toBe(text);
});

test("if npm fails, its reason is shown, and the earlier tarball stays", async () => {
  const root = project({ [oldTarball]: "" });
  const { install } = await installerOf(published, "echo no network; exit 1");
  await expect(install(root)).rejects.toThrow(/no network.*run the command again/s);
  expect(globSync("*.tgz", { cwd: root })).toEqual([oldTarball]);
});

test("an npm that hangs gets a waiting line, and then an error", async () => {
  const { install } = await installerOf(published, "read never");
  vi.useFakeTimers();
  const failure = install(project()).catch(String);
  await vi.advanceTimersByTimeAsync(45_000);
  expect(console.error).not.toHaveBeenCalledWith(expect.stringMatching(/^Waiting/));
  await vi.advanceTimersByTimeAsync(20_000);
  expect(console.error).toHaveBeenLastCalledWith(expect.stringMatching(/^Waiting .* npm ping/));
  await vi.advanceTimersByTimeAsync(300_000);
  expect(await failure).toContain("npm did not answer");
});

test("npm is not run on the packages that pnpm has installed", async () => {
  const { installPhoebe } = await import("../../../lib/setup/install.ts");
  const root = project({ "node_modules/.pnpm/lock.yaml": "" });
  await expect(installPhoebe(root)).rejects.toThrow("pnpm import");
});
