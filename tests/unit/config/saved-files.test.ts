/** Files as people name and save them. Every project includes the release `kube-system/cilium`. */
import { mkdirSync, symlinkSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { describe, expect, test } from "vitest";
import { readApps } from "../../../lib/config/apps/read.ts";
import { listPatches } from "../../../lib/config/machines/patch-files.ts";
import { parseSchematic } from "../../../lib/config/machines/schematic.ts";
import type { Cluster } from "../../../lib/config/schema.ts";
import { openSecrets, readSecretsFile } from "../../../lib/config/secrets/bundle.ts";
import { readStackFile, stackFiles } from "../../../lib/config/settings.ts";
import { readTalconfig } from "../../../lib/setup/import/talconfig.ts";
import { readArgument } from "../../../lib/util/files.ts";
import { readExternalText, readText } from "../../../lib/util/reader.ts";
import { project } from "../../support/project.ts";

const release = "chart: c\nversion: 1.0.0\nrepository: https://helm.example\nlifecycle: managed\n";
const configMap = "apiVersion: v1\nkind: ConfigMap\nmetadata: { name: x }\n";
const appsWith = (files: Record<string, string>) =>
  readApps(project({ "apps/web/shop/release.yaml": release, ...files }), "apps");

describe("a file in an app folder", () => {
  test.each([
    ["apps/web/shop/values.yml", "Rename it to values.yaml"],
    ["apps/web/shop/Values.yaml", "Rename it to values.yaml"],
    ["apps/web/shop/values.yaml.txt", "Rename it to values.yaml"],
    ["apps/web/shop/release.yml", "Merge it into release.yaml"],
    ["apps/web/shop/production.yaml", "List it in valuesFiles"],
    ["apps/web/shop/manifests/a.yaml", "List it in valuesFiles, or move it to after/"],
    ["apps/web/shop/after/a.YAML", "Rename it to a.yaml"],
    ["apps/web/manifests/deep/a", "Rename it to a.yaml"],
    ["apps/web/namespace.yml", "Rename it to namespace.yaml"],
    ["apps/web/secret.yaml", "Move it to manifests/"],
    ["apps/flux.yml", "Rename it to flux.yaml"],
  ])("is refused if it would be skipped: %s", (path, advice) => {
    expect(() => appsWith({ [path]: "a: b\n" })).toThrow(`${path}: is not read. ${advice}`);
  });

  test("may be hidden, a backup or documentation", () => {
    const names = [".values.yaml.swp", "values.yaml~", "values.yaml.bak", "README.md", "notes.txt"];
    const files = Object.fromEntries(names.map((name) => [`apps/web/shop/${name}`, "a: b\n"]));
    expect(appsWith(files).releases.at(-1)?.values).toEqual({});
  });

  test("may be there for a release of another stack, or for the program", () => {
    const { releases } = appsWith({
      "apps/web/shop/production.yaml": "a: b\n",
      "other/web/shop/release.yaml": `${release}valuesFiles: [./apps/web/shop/production.yaml]\n`,
      "apps/web/shop/dashboards/a.json": "{}",
      "dashboards.ts": 'readdirSync("apps/web/shop/dashboards");',
    });
    expect(releases.at(-1)?.values).toEqual({});
  });

  test("has to be mentioned by the kustomization of its folder", () => {
    const withEntries = (entries: string) => ({
      "apps/web/manifests/kustomization.yaml": `resources:\n  - a.yaml\n${entries}`,
      "apps/web/manifests/a.yaml": configMap,
      "apps/web/manifests/b.yaml": configMap,
    });
    expect(() => appsWith(withEntries(""))).toThrow(
      "b.yaml: is not read. List it in apps/web/manifests/kustomization.yaml",
    );
    expect(appsWith(withEntries("  # - ./b.yaml\n")).locations.size).toBe(1);
  });

  test.each([
    ["shop/values.yaml", "a: 1\n\ufeffb: 2\n", "byte order mark"],
    ["shop/values.yaml", "image:\n\u00a0\u00a0tag: a\n", "no-break space"],
    ["manifests/a.yaml", `${configMap}data:\n  a:\u00a0b\n`, "no-break space"],
    ["manifests/kustomization.yaml", "resources:\n  -\u00a0a.yaml\n", "no-break space"],
  ])("is refused if an invisible character changes its meaning: %s, %#", (path, text, cause) => {
    expect(() => appsWith({ [`apps/web/${path}`]: text })).toThrow(
      new RegExp(`${path}.*${cause}`, "s"),
    );
  });

  test.each([
    ["Kustomization.yaml", "resources: [a.yaml]\n"],
    ["kustomize.yaml", "apiVersion: kustomize.config.k8s.io/v1beta1\nkind: Kustomization\n"],
  ])("is refused if it is a kustomization called %s", (name, text) => {
    expect(() => appsWith({ [`apps/web/manifests/${name}`]: text })).toThrow(
      new RegExp(`${name}.*Save it as kustomization.yaml`, "s"),
    );
  });

  test("is refused if it is a link to a folder", () => {
    const root = project({ "shared/shop/release.yaml": release });
    symlinkSync("../shared", join(root, "apps/web"));
    expect(() => readApps(root, "apps")).toThrow("apps/web: is not read. Links to folders");
  });
});

describe("a node's patches", () => {
  const nodes = [{ hostname: "c1", role: "controlplane", groups: [] }];
  const list = (files: Record<string, string>) =>
    listPatches(project(files), { patches: "own", nodes } as unknown as Cluster).all;
  const many = (count: number, text: string) =>
    Object.fromEntries(Array.from({ length: count }, (_, i) => [`own/global/${i}.yaml`, text]));

  test.each(["a.YAML", "a.yaml.txt", "a", "a.ymal"])("are refused if one is called %s", (name) => {
    expect(() => list({ [`own/global/${name}`]: "" })).toThrow(
      `own/global/${name}: is not read. Rename it to a.yaml`,
    );
  });

  test("are refused if their folder's name has another letter case", () => {
    expect(() => list({ "own/nodes/C1/a.yaml": "" })).toThrow(
      "own/nodes/C1/a.yaml: is not read. Its folder must be nodes/c1",
    );
    expect(list({ "own/nodes/c2/a.yaml": "" })).toEqual([]);
  });

  test("may lie beside backups and documentation", () => {
    const files = { "own/global/a.yml": "", "own/global/a.yml.orig": "", "own/README": "" };
    expect(list(files)).toEqual(["own/global/a.yml"]);
  });

  test("are limited in number and size before they are read", () => {
    expect(() => list(many(501, "@"))).toThrow("c1: has 501 patches, and the limit is 500");
    expect(() => list(many(5, "@".repeat(2 ** 20)))).toThrow("are larger than 4 MiB");
  });
});

describe("bytes", () => {
  const readers = (bytes: Buffer) => {
    const root = project({});
    const path = join(root, "a.yaml");
    writeFileSync(path, bytes);
    return [() => readText(root, "a.yaml"), () => readExternalText(path), () => readArgument(path)];
  };

  test.each([Buffer.from("a: Zürich", "latin1"), Buffer.from("\ufeffa: b", "utf16le")])(
    "that are not UTF-8 are refused: %#",
    (bytes) => {
      for (const read of readers(bytes))
        expect(read).toThrow("a.yaml is not valid UTF-8. Save it as UTF-8");
    },
  );

  test("give the same text with a byte order mark and any line ends", () => {
    for (const read of readers(Buffer.from("\ufeff# a\rb: ü\r\n")))
      expect(read()).toBe("# a\nb: ü\n");
  });
});

describe("a stack file", () => {
  const read = (text: string) => readStackFile(project({ "Pulumi.a.yaml": text }), "Pulumi.a.yaml");

  test.each([
    ["010", 'Pulumi reads 010 as 8. Write a plain number, or a text in quotes: "010"'],
    ["0000_0001", "Pulumi reads 0000_0001 as 1"],
    ["2024-01-02", 'Pulumi reads 2024-01-02 as a date. Put it in quotes: "2024-01-02"'],
  ])("cannot have %s, which Pulumi reads otherwise", (value, message) => {
    expect(() => read(`config:\n  phoebe:nodes: [{ a: ${value} }]\n`)).toThrow(
      `nodes[0].a: ${message}`,
    );
  });

  test("is otherwise read as Pulumi reads it", () => {
    const text =
      "config:\n  my:day: 2024-01-02\n  phoebe:a: [10, 0900, 2045E4123456, 1.2.3]\n---\n";
    expect(read(text)).toEqual({ a: [10, 900, "2045E4123456", "1.2.3"] });
  });

  test("cannot follow an empty document", () => {
    expect(() => read("---\n---\nconfig: {}\n")).toThrow("line 3: starts a second document");
  });

  test("is refused if it is misnamed", () => {
    expect(() => stackFiles(project({ "Pulumi.a.yml": "" }))).toThrow(
      "Pulumi.a.yml: is not read. Rename it to Pulumi.a.yaml",
    );
  });
});

test("a schematic cannot have a number that Image Factory reads otherwise", () => {
  expect(() =>
    parseSchematic("a.yaml", "customization: { meta: [{ key: 010, value: a }] }"),
  ).toThrow("customization.meta[0].key: Image Factory reads 010 as 8");
});

test("a talconfig.yaml that cannot be parsed is reported", () => {
  const warnings: string[] = [];
  const files = new Map([["talconfig.yaml", "nodes:\n\t- a"]]);
  readTalconfig(["talconfig.yaml"], files, (text) => warnings.push(text));
  expect(warnings.join()).toMatch(/in talconfig.yaml are not used.*line 2/s);
});

describe("a JSON file of secret values", () => {
  const open = (json: string) =>
    openSecrets(project({ "a.json": json }), "talsecret.yaml", [], "a.json");

  test.each(['\n// a\n{ "a": "b" }', '{\n/* a */ "a": "b" }', '{\n"a": "b"// a\n}'])(
    "cannot have a comment: %j",
    (json) => expect(open(json)).rejects.toThrow("line 2: has a comment"),
  );

  test("may have slashes in its strings", () =>
    expect(open(String.raw`{ "a": "\" // \\", "b": " /* " }`)).rejects.toThrow("op://"));
});

test("a path in a printed command is quoted", () => {
  const root = project({});
  mkdirSync(join(root, "home lab"));
  expect(() => readSecretsFile(root, "home lab/anna's.yaml")).toThrow(
    String.raw`talosctl gen secrets -o 'home lab/anna'\''s.yaml'.`,
  );
});

test.each([
  ["is not valid UTF-8", Buffer.from("# Zürich\nkind: HelmRepository\nname: charts", "latin1")],
  ["indented with a tab", "kind: HelmRepository\nmetadata:\n\tname: charts"],
])("if a Flux object seems to be missing, the warning adds that its file %s", (cause, content) => {
  const chart = "{ chart: c, version: 1.0.0, sourceRef: { kind: HelmRepository, name: charts } }";
  const root = project({
    "apps/web/shop/release.yaml": "helmRelease: flux/shop.yaml",
    "flux/shop.yaml": `apiVersion: helm.toolkit.fluxcd.io/v2
kind: HelmRelease
metadata: { name: shop }
spec: { chart: { spec: ${chart} } }`,
  });
  writeFileSync(join(root, "flux/charts.yaml"), content);
  expect(readApps(root, "apps").warnings[0]).toMatch(new RegExp(`flux/charts.yaml.*${cause}`, "s"));
});
