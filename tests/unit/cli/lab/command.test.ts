import { readdirSync, symlinkSync } from "node:fs";
import { join } from "node:path";
import type { EngineEvent } from "@pulumi/pulumi/automation/index.js";
import { execa } from "execa";
import { expect, onTestFinished, test, vi } from "vitest";
import { openSelectedStack } from "../../../../cli/stack.ts";
import { summarizeEvents } from "../../../../lab/engine.ts";
import { machineNameOf } from "../../../../lab/folder.ts";
import { installPlugins } from "../../../../lab/install-plugins.ts";
import { BringUpProgress } from "../../../../lab/progress.ts";
import { quote, syncScriptOf, writeScript } from "../../../../lab/shell.ts";
import { project, stackFile } from "../../../project.ts";

test("phoebe lab fault finds a machine by its hostname in the running stack", () => {
  // The stack file declares c1 at 10.0.0.11 and w1 at 10.0.0.21.
  const machines = [
    { name: "old", address: "10.0.0.11" },
    { name: "c1", address: "10.0.0.21" },
    { name: "undeclared", address: "10.0.0.31" },
  ];
  const folder = project({
    "lab.json": JSON.stringify({ stack: "home", machines }),
    "Pulumi.home.yaml": stackFile(),
  });
  expect(["c1", "w1", "undeclared"].map((name) => machineNameOf(folder, name))).toEqual([
    "old",
    "c1",
    "undeclared",
  ]);
  expect(() => machineNameOf(folder, "c2")).toThrow("did you mean c1");
});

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

const urn = (type: string, name: string) => `urn:pulumi:lab::phoebe::${type}::${name}`;

function finished(type: string, name: string, { op = "create", parent = "" } = {}) {
  const state = { type, parent, custom: !type.startsWith("phoebe:") };
  return {
    resOutputsEvent: { metadata: { op, type, urn: urn(type, name), new: state } },
  } as EngineEvent;
}

const diagnostic = (fields: object) => ({ diagnosticEvent: fields }) as EngineEvent;

test("progress counts each node and release once, and no component", () => {
  // The total is 5: one node, one release, and three tasks that every cluster has.
  const progress = new BringUpProgress(["c1"], 1);
  const parent = urn("phoebe:index:HelmRelease", "cilium");
  const events = [
    finished("phoebe:index:Bootstrap", "bootstrap"),
    finished("command:local:Command", "c1-config", { op: "same" }),
    finished("kubernetes:helm.sh/v3:Release", "cilium", { parent }),
    finished("kubernetes:core/v1:ConfigMap", "follow-up", { parent }),
    diagnostic({
      urn: urn("command:local:Command", "ready"),
      ephemeral: true,
      message: "waiting\n",
    }),
  ];
  expect(events.flatMap((event) => progress.record(event) ?? [])).toEqual([
    "[1/5] node c1: unchanged",
    "[2/5] release cilium: done",
  ]);
  expect(progress.status()).toBe("[2/5] ready: waiting");
});

test("a run's summary has its errors and changes, without Pulumi's boilerplate", () => {
  const summary = summarizeEvents([
    finished("command:local:Command", "c1", { op: "same" }),
    finished("command:local:Command", "c2", { op: "update" }),
    diagnostic({ severity: "error", message: "c3 is unreachable\n" }),
    diagnostic({ severity: "error", message: "update failed\n" }),
  ]);
  expect(summary).toMatchObject({ errors: ["c3 is unreachable"], changes: [{ name: "c2" }] });
});
