/** What a preview leaves for its update, and how the update finds it. */

import { execFileSync } from "node:child_process";
import { symlinkSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { describe, expect, test } from "vitest";
import { type OpenedStack, readStack } from "../../../lib/config/load.ts";
import { assertSameInputs, type Binding, digestInputs } from "../../../lib/operations/binding.ts";
import { packageScript } from "../../../lib/util/paths.ts";
import { defaultSettings, project } from "../../support/project.ts";
import { binding } from "../../unit/operations/binding.fixtures.ts";

describe("the digests of a stack", () => {
  /** Loads a project from a folder of its own. Its workers' configs get `password`. */
  async function digest({ files = {}, settings = {}, password = "a", key = "key" } = {}) {
    const values = { ...defaultSettings, ...settings };
    const stack = await readStack(project(files), "Pulumi.home.yaml", values);
    const secretConfigs = new Map(stack.configs).set(
      "w1",
      `${stack.configs.get("w1")}#${password}`,
    );
    const bundle = { cluster: { id: "id" }, certs: { os: { key } } };
    return digestInputs({ ...stack, secretConfigs, bundle } as unknown as OpenedStack);
  }
  const compare = (before: Binding["inputs"], inputs: Binding["inputs"]) => () =>
    assertSameInputs({ ...binding, inputs: before }, { stack: "home", inputs }, "the preview");

  test("are the same in another checkout, and after an edit of a comment", async () => {
    const files = {
      "patches/global/time.yaml": "# NTP\nmachine: { time: { servers: [time.example] } }\n",
    };
    expect(await digest({ files })).toEqual(await digest());
  });

  const namespace =
    "{ apiVersion: v1, kind: Namespace, metadata: { name: kube-system, labels: { a: b } } }";
  const configMap = "{ apiVersion: v1, kind: ConfigMap, metadata: { name: a } }";

  test.each([
    ["node w1", { files: { "patches/worker/a.yaml": "machine: { env: { A: b } }" } }],
    ["node w1", { password: "b" }],
    ["the settings", { settings: { allow: ["quorum/two-nodes"] } }],
    ["release kube-system/cilium", { files: { "apps/kube-system/cilium/values.yaml": "a: 1" } }],
    ["the namespaces", { files: { "apps/kube-system/namespace.yaml": namespace } }],
    ["the manifests", { files: { "apps/kube-system/manifests/a.yaml": configMap } }],
  ])("name %s if it changes", async (part, change) => {
    expect(compare(await digest(), await digest(change))).toThrow(`It affects ${part}.`);
  });

  const site = {
    "apps/web/site/release.yaml":
      "chart: site\nversion: 1.0.0\nrepository: https://helm.example\nlifecycle: managed\n",
  };
  const [c1, w1] = defaultSettings.nodes;

  test.each([
    ["release web/site", { files: site }],
    ["node w2", { settings: { nodes: [c1, w1, { ...w1, hostname: "w2", address: "10.0.0.22" }] } }],
  ])("name %s if it is added or removed", async (part, addition) => {
    const [smaller, larger] = [await digest(), await digest(addition)];
    expect(compare(smaller, larger)).toThrow(new RegExp(`It affects .*${part}`));
    expect(compare(larger, smaller)).toThrow(new RegExp(`It affects .*${part}`));
  });

  test("name a release if only its chart's version changes", async () => {
    const file = "apps/web/site/release.yaml";
    const newer = await digest({ files: { [file]: site[file].replace("1.0.0", "1.0.1") } });
    expect(compare(await digest({ files: site }), newer)).toThrow("It affects release web/site.");
  });

  test("name the settings if only the order of the nodes changes", async () => {
    const reordered = await digest({ settings: { nodes: [w1, c1] } });
    expect(compare(await digest(), reordered)).toThrow("It affects the settings.");
  });

  test("need the cluster's key, so a guessed password cannot be tested", async () => {
    const [own, other] = [await digest(), await digest({ key: "guess" })];
    expect(Object.values(own).filter((each) => Object.values(other).includes(each))).toEqual([]);
  });
});

test.runIf(process.platform === "linux").each(["pulumi", "pulumi-3.279.0", ".pulumi-wrapped"])(
  "a CLI named %s is found behind its language host and a wrapper",
  (cli) => {
    const root = project();
    const module = JSON.stringify(packageScript("lib/clients/pulumi-process.ts"));
    const program = `console.log((await import(${module})).findUserCommand()?.pid)`;
    writeFileSync(join(root, "program.mjs"), program);
    // Each shell runs a last command, so that it does not replace itself with its child.
    writeFileSync(join(root, "up"), "echo $$; ./pulumi-language-nodejs host; true");
    writeFileSync(join(root, "host"), "sh wrapper; true");
    writeFileSync(join(root, "wrapper"), `'${process.execPath}' program.mjs; true`);
    for (const name of [cli, "pulumi-language-nodejs"]) symlinkSync("/bin/sh", join(root, name));

    const output = execFileSync(`./${cli}`, ["up"], { cwd: root, encoding: "utf8" });
    const [pid, found] = output.split("\n");
    expect(found).toBe(pid);
  },
);
