import { readdirSync, symlinkSync } from "node:fs";
import { join } from "node:path";
import { execa } from "execa";
import { expect, onTestFinished, test, vi } from "vitest";
import { openSelectedStack } from "../../../../cli/stack.ts";
import { installPlugins } from "../../../../lab/install-plugins.ts";
import { quote, syncScriptOf, writeScript } from "../../../../lab/shell.ts";
import { project, stackFile } from "../../../project.ts";

test("after phoebe lab env, a command first updates the lab's copy of the stack file", async () => {
  const folder = project({
    "Pulumi.home.yaml": stackFile({ talosVersion: "stale" }),
    "edited.yaml": stackFile({ talosVersion: "edited" }),
  });
  writeScript(syncScriptOf(folder), [`cd ${quote(folder)} && cp edited.yaml Pulumi.home.yaml`]);
  vi.stubEnv("PULUMI_OPTION_STACK", "home");
  vi.stubEnv("PULUMI_OPTION_CONFIG_FILE", join(folder, "Pulumi.home.yaml"));
  onTestFinished(() => void vi.unstubAllEnvs());
  // Both versions are invalid, so the error shows which one was read.
  await expect(openSelectedStack(undefined)).rejects.toThrow('talosVersion: "edited"');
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
  const { stderr } = await execa(process.execPath, ["cli/main.ts", "lab", "build"], {
    env,
    reject: false,
  });
  expect(stderr).toMatch(/^One-time setup, roughly \d+ min.*build pulumi v.*build kubernetes v/s);
});
