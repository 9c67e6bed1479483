import { readdirSync, symlinkSync } from "node:fs";
import { join } from "node:path";
import { execa } from "execa";
import { expect, test } from "vitest";
import { type LabOptions, labStackFile, selectLab, writeLab } from "../../../lab/folder.ts";
import { installPlugins } from "../../../lab/install-plugins.ts";
import { labVariables, writeShellWrappers } from "../../../lab/pulumi.ts";
import { syncScriptOf, writeScript } from "../../../lab/shell.ts";
import { parseCluster } from "../../../lib/config/cluster.ts";
import { readStackFile } from "../../../lib/config/settings.ts";
import { packageRoot } from "../../../lib/util/paths.ts";
import { project } from "../../project.ts";

/** Writes a lab's wrappers for a stack file that is newer than the lab's copy. */
function shellOfLab() {
  const folder = project();
  writeShellWrappers(folder, "lab", parseCluster(readStackFile(packageRoot, "Pulumi.lab.yaml")));
  writeScript(syncScriptOf(folder), ["echo updating the lab >&2", "exit 7"]);
  const env = { PULUMI_OPTION_CONFIG_FILE: labStackFile(folder, "lab") };
  return (...args: string[]) =>
    execa(join(folder, "commands/phoebe"), args, { env, reject: false });
}

test("in a lab's shell, phoebe first updates the lab for a command that uses the cluster", async () => {
  expect(await shellOfLab()("status")).toMatchObject({ exitCode: 7, stderr: "updating the lab" });
});

test("in a lab's shell, phoebe checks files without updating the lab", async () => {
  expect(await shellOfLab()("validate", "--help")).toMatchObject({ exitCode: 0, stderr: "" });
});

test("--stand-ins lasts, and keeps a lab away from the plugins that were downloaded", async () => {
  const folder = project();
  const homeAfter = async (options: LabOptions) => {
    writeLab(folder, await selectLab(folder, options));
    return labVariables(folder, "lab").PULUMI_HOME;
  };
  const official = await homeAfter({});
  const standIns = await homeAfter({ standIns: true });
  expect(standIns).not.toBe(official);
  expect(await homeAfter({})).toBe(standIns);
});

test("the lab uses its substitute plugins until the official ones are downloaded", async () => {
  // A plugin counts as official if its file has more than 1000 bytes.
  const root = project({ "pulumi-language-nodejs": "official".repeat(200) });
  const [pulumi, home] = [join(root, "pulumi"), join(root, "home")];
  // Fakes `pulumi plugin install resource <name> <version>`, which fails for talos.
  writeScript(pulumi, [
    '[ "$4" != talos ] || exit 1',
    'folder="$PULUMI_HOME/plugins/resource-$4-v$5"',
    'mkdir -p "$folder" && head -c 2000 /dev/zero > "$folder/pulumi-resource-$4"',
  ]);
  const installAndListSubstitutes = (options: { online: boolean }) =>
    installPlugins(pulumi, home, options);
  expect(await installAndListSubstitutes({ online: false })).toEqual([
    "talos",
    "kubernetes",
    "command",
  ]);
  expect(await installAndListSubstitutes({ online: true })).toEqual(["talos"]);
  expect(await installAndListSubstitutes({ online: false })).toEqual(["talos"]);
  expect(readdirSync(home)).toEqual(["plugins"]);
});

test("the first run announces what it will build and how long that takes", async () => {
  // Without Go and without a download server, the first build fails at once.
  const onlyGit = project();
  symlinkSync((await execa("sh", ["-c", "command -v git"])).stdout, join(onlyGit, "git"));
  const env = { LAB_TOOLS: project(), LAB_PUBLISHERS: "http://127.0.0.1:1", PATH: onlyGit };
  const { stderr } = await execa(process.execPath, ["lab/main.ts", "build"], {
    env,
    reject: false,
  });
  expect(stderr).toMatch(/^One-time setup, roughly \d+ min.*build pulumi v.*build kubernetes v/s);
});
