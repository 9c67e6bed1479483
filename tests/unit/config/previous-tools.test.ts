import { join } from "node:path";
import { describe, expect, test } from "vitest";
import { parseCluster } from "../../../lib/config/cluster.ts";
import { patchWarnings } from "../../../lib/config/machines/patch-files.ts";
import { previousToolWarnings, variableWarnings } from "../../../lib/config/previous-tools.ts";
import { defaultSettings, git, project } from "../../support/project.ts";

/** Talos v1.14.1 and Kubernetes v1.37.3. */
const cluster = parseCluster(defaultSettings);

describe("a version in the previous tool's files", () => {
  test.each<[string, Record<string, string>, string[]]>([
    ["that is newer", { "p/talconfig.yaml": "talosVersion: v1.14.9" }, ["talconfig.yaml"]],
    ["without a v", { "p/topf.yaml": 'kubernetesVersion: "1.37.4"' }, ["topf.yaml"]],
    [
      "in talenv.yaml, in another folder",
      { "old/talconfig.yaml": "clusterName: home", "old/talenv.yaml": "talosVersion: v1.15.0" },
      ["../old/talenv.yaml"],
    ],
    ["that was left behind", { "p/talconfig.yaml": "talosVersion: v1.14.0" }, []],
    ["of another cluster", { "p/topf.yaml": "clusterName: work\ntalosVersion: v1.14.9" }, []],
  ])("%s is warned of in %j: %j", (_, files, expected) => {
    const repository = project({ "p/package.json": "{}", ...files });
    git(repository, "init", "--quiet");
    const warnings = previousToolWarnings(join(repository, "p"), "Pulumi.home.yaml", cluster);
    expect(warnings.map((text) => text.split(":")[0])).toEqual(expected);
  });
});

describe("a variable in a patch", () => {
  const shell = `\${SECRET_DOMAIN}`;

  test.each([shell, "{{ .Data.domain }}"])("such as %s is warned of, with its line", (variable) => {
    expect(variableWarnings("a.yaml", `machine:\n  certSANs: ["talos.${variable}"]`)).toEqual([
      { path: "a.yaml:2: machine.certSANs[0]", detail: expect.stringContaining(variable) },
    ]);
  });

  test.each([
    ["TS_AUTHKEY={{ op://home/tailscale/key }}", 0],
    [`URL={{ op://home/tailscale/key }}@${shell}`, 1],
  ])("is told from an embedded reference in %s", (entry, count) => {
    const patch = { kind: "ExtensionServiceConfig", environment: [entry] };
    expect(variableWarnings("a.yaml", JSON.stringify(patch))).toHaveLength(count);
  });

  test.each([
    { machine: { files: [{ content: shell }] } },
    { machine: { pods: [{ spec: { containers: [{ args: [shell] }] } }] } },
    { cluster: { inlineManifests: [{ contents: shell }] } },
    { kind: "KubeInlineManifestConfig", manifest: shell },
  ])("is left to the program that reads %j", (patch) => {
    expect(variableWarnings("a.yaml", JSON.stringify(patch))).toEqual([]);
  });
});

test("a template among the patches is warned of", () => {
  expect(patchWarnings(project({ "patches/global/a.yaml.tpl": "" }), cluster)).toMatchObject([
    { path: "patches/global/a.yaml.tpl" },
  ]);
});
