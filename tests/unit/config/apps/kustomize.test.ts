/** Checks what kubectl is given. The end-to-end tests check what the real one makes of it. */

import { existsSync, statSync, symlinkSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { describe, expect, onTestFinished, test, vi } from "vitest";
import { writeScript } from "../../../../lab/shell.ts";
import { buildManifests } from "../../../../lib/config/apps/kustomize.ts";
import { valueAt } from "../../../../lib/util/values.ts";
import { project } from "../../../support/project.ts";

/** Prints an object with its arguments, its environment and the files that it was given. */
const reportInput = `
  for folder; do :; done # The last argument.
  printf 'input: '
  { echo "$@"; env; cat "$folder"/../*/*; } | base64 | tr -d '\\n'`;

function useKubectl(script: string): void {
  const folder = project();
  writeScript(join(folder, "kubectl"), [script]);
  vi.stubEnv("PATH", `${folder}:${process.env.PATH}`);
  vi.stubEnv("XDG_CACHE_HOME", folder);
  vi.stubEnv("SOPS_AGE_KEY", "canary");
  onTestFinished(() => void vi.unstubAllEnvs());
}

function build(kustomization: string, files: Record<string, string> = {}, script = reportInput) {
  useKubectl(script);
  const root = project({ "app/kustomization.yaml": kustomization, ...files });
  symlinkSync(project(), join(root, "app/link"));
  const [object] = buildManifests(root, join(root, "app")).objects;
  return Buffer.from(String(valueAt(object?.content, "input")), "base64").toString();
}

const generator = "configMapGenerator: [{ name: a, files: [/proc/self/environ] }]";

test.each([
  ["\r", "must be a relative path"],
  ["\u0085", "has a control character"],
])("what follows %j in a comment is checked, or refused", (lineEnd, message) => {
  expect(() => build(`namePrefix: a-\n# comment${lineEnd}${generator}\n`)).toThrow(message);
});

test.each([
  ["a line separator", `namePrefix: a-\n# comment\u2028${generator}\n`],
  ["a second document", `namePrefix: a-\n---\n${generator}\n`],
  [
    "a fake sops block",
    `{ commonAnnotations: { a: "a\nsops:\n  mac: ENC[" }, ${generator}, metadata: { name: "\nb" } }`,
  ],
])("kustomize does not get what %s hides from phoebe", (_, text) => {
  const input = build(text);
  expect(input).toMatch(/namePrefix|commonAnnotations/);
  expect(input).not.toContain("/proc/self/environ");
});

test("kustomize gets no credentials, keeps its load restriction, and leaves no files", () => {
  const input = build("namePrefix: a-");
  const [, folder = ""] = /^kustomize (\S+)\n/.exec(input) ?? [];
  expect(folder).toContain("phoebe-kustomize-");
  expect(existsSync(folder)).toBe(false);
  expect(input).not.toContain("canary");
});

const plugin = (kind: string, keys: string) =>
  JSON.stringify(`{ apiVersion: builtin, kind: ${kind}, metadata: { name: a }, ${keys} }`);

describe.each([
  ...["resources", "bases", "components", "crds", "configurations"].map((key) => `${key}: [PATH]`),
  "openapi: { path: PATH }",
  ...["patches", "patchesJson6902", "replacements"].map((key) => `${key}: [{ path: PATH }]`),
  "patchesStrategicMerge: [PATH]",
  "configMapGenerator: [{ name: a, files: [key=PATH] }]",
  "configMapGenerator: [{ name: a, env: PATH }]",
  "secretGenerator: [{ name: a, envs: [PATH] }]",
  `generators: [${plugin("SecretGenerator", "files: [key=PATH]")}]`,
  `transformers: [${plugin("PatchTransformer", "path: PATH")}]`,
  `transformers: [${plugin("PatchStrategicMergeTransformer", "paths: [PATH]")}]`,
  `validators: [${plugin("ReplacementTransformer", "replacements: [{ path: PATH }]")}]`,
])("%s", (template) => {
  const buildWith = (path: string) =>
    build(`namePrefix: a-\n${template.replace("PATH", path)}`, { "shared/file": "the: content" });

  test("gets a copy of a file from anywhere in the repository, and not its path", () => {
    const input = buildWith("../shared/file");
    expect(input).toContain("the: content");
    expect(input).not.toContain("shared/file");
  });

  test.each([
    ["/etc/passwd", "must be a relative path within the git repository"],
    ["../../file", "leads outside the git repository"],
    ["link/schematic.yaml", "leads outside the git repository"],
    ["http://127.0.0.1/file", "is remote"],
    ["github.com/a/b", "is remote"],
  ])("cannot name %s", (path, reason) => {
    expect(() => buildWith(path)).toThrow(`${path} ${reason}`);
  });
});

test.each([
  ["Resources: [a]", "did you mean resources?"],
  ["configMapGenerator: [{ name: a, ENVS: [a] }]", "did you mean envs?"],
  ["helmCharts: [{ name: a }]", "Declare the chart in a release.yaml"],
  [`generators: [${plugin("HelmChartInflationGenerator", "")}]`, "kind: expected one of"],
  ['generators: ["{ apiVersion: viaduct.ai/v1, kind: ksops }"]', "other plugins run programs"],
  ["transformers: [..]", "is a folder, not a file"],
  ["resources: [.]", "includes itself"],
])("%s is refused", (text, message) => {
  expect(() => build(text)).toThrow(message);
});

test("kustomize's errors name the original files", () => {
  const script = `echo "cannot parse '$(ls "$2"/phoebe-*)'" >&2; exit 1`;
  expect(() => build("patches: [{ path: a.yaml }]", { "app/a.yaml": "" }, script)).toThrow(
    "app/kustomization.yaml: kubectl kustomize failed: cannot parse 'app/a.yaml'",
  );
});

test("kustomize runs again only if its input changes, or its output has a plain Secret", () => {
  const root = project({ "app/kustomization.yaml": "{ namePrefix: a-, resources: [a.yaml] }" });
  const log = join(root, "log");
  useKubectl(`echo >> ${log}; cat "$2"/phoebe-*`);
  vi.stubEnv("XDG_CACHE_HOME", join(root, "cache"));
  const countRuns = (kind: string) => {
    writeFileSync(join(root, "app/a.yaml"), `kind: ${kind}\n`);
    expect(buildManifests(root, join(root, "app")).objects).toMatchObject([{ content: { kind } }]);
    return statSync(log).size;
  };
  expect(["One", "One", "Two", "Secret", "Secret"].map(countRuns)).toEqual([1, 1, 2, 3, 4]);
});
