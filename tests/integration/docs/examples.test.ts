/** Validates every YAML example with the code that reads such a file. */

import { expect, test } from "vitest";
import { parse } from "yaml";
import { readApps } from "../../../lib/config/apps/read.ts";
import { fluxFileSchema, releaseSchema } from "../../../lib/config/apps/schemas.ts";
import { parseCluster } from "../../../lib/config/cluster.ts";
import { readStack } from "../../../lib/config/load.ts";
import { readSchematics } from "../../../lib/config/machines/schematic.ts";
import { readStackFile, settingsFrom } from "../../../lib/config/settings.ts";
import { documentsIn } from "../../../lib/machine-config/parse.ts";
import { defaultSettings, project } from "../../support/project.ts";
import { codeBlocks, exampleIn } from "../../unit/docs/pages.ts";

const stackFile = "Pulumi.home.yaml";

/** A valid stack, to which examples that show only a part are added. */
const base = {
  ...defaultSettings,
  talosContract: "v1.14",
  nodes: defaultSettings.nodes.slice(0, 1),
};

function validateStackFile(text: string) {
  const root = project({ [stackFile]: text });
  return readStack(root, stackFile, readStackFile(root, stackFile));
}

const validateSettings = (config: Record<string, unknown>) =>
  parseCluster({ ...base, ...settingsFrom(config) });

const validatePatch = (text: string) =>
  readStack(project({ "patches/controller/example.yaml": text }), stackFile, base);

function validateOwnValues(text: string) {
  const root = project({
    "shared/kube-system/cilium/release.yaml":
      "{ chart: cilium, version: 1.20.6, repository: https://example.org, lifecycle: managed }",
    "shared/kube-system/cilium/values.yaml": "operator: { replicas: 1, rollOutPods: true }\n",
    "own/kube-system/cilium/values.yaml": text,
  });
  expect(readApps(root, ["shared", "own"]).releases).toMatchObject([
    { values: { operator: { rollOutPods: true, ...parse(text).operator } } },
  ]);
}

/** The first entry whose pattern matches an example validates it. */
const validators: [pattern: RegExp, validate: (text: string) => unknown][] = [
  [/^(apiVersion: v1alpha1|machine:|cluster:)$/m, validatePatch],
  [/^runtime:/m, (text) => validateSettings(parse(text).config)],
  [/^config:/m, validateStackFile],
  [/^phoebe:/m, (text) => validateSettings(parse(text))],
  [/^- hostname:/m, (text) => parseCluster({ ...base, nodes: [...base.nodes, ...parse(text)] })],
  [/^(chart|helmRelease):/m, (text) => releaseSchema.parse(parse(text))],
  [/^(namespaces|manifests):/m, (text) => fluxFileSchema.parse(parse(text))],
  [/^operator:/m, validateOwnValues],
  [/^kind:/m, (text) => readApps(project({ "apps/example/manifests/a.yaml": text }), "apps")],
  [
    /^customization:/m,
    (text) => readSchematics(project({ "schematic.yaml": text }), parseCluster(base)),
  ],
];

// Quotes are checked against their sources.
const examples = codeBlocks.filter(({ language, isQuote }) => language === "yaml" && !isQuote);

test.each(examples.map(({ location, text }) => [location, text]))(
  "%s is valid",
  async (_, text) => {
    const [, validate] = validators.find(([pattern]) => pattern.test(text)) ?? [];
    if (!validate) expect.unreachable("Add a validator for this kind of example.");
    await validate(text);
  },
);

test("the examples have only those legacy keys for which Talos 1.14 has no document", () => {
  const keys = examples
    .filter(({ text }) => /^(machine|cluster):$/m.test(text))
    .flatMap(({ text }) => Object.entries<object>(parse(text)))
    .flatMap(([section, content]) => Object.keys(content).map((key) => `${section}.${key}`));
  expect(keys.sort()).toEqual([
    // The guide needs the two keys of an old cluster, whose contract has them in this form.
    "cluster.aescbcEncryptionSecret",
    "cluster.etcd",
    "cluster.secretboxEncryptionSecret",
    // `UnattendedInstallConfig` has no `grubUseUKICmdline`.
    "machine.install",
  ]);
});

test("no patch of the guide to networking changes the form of a document", async () => {
  const documentsWith = async (patch: string) => {
    const { configs } = await validatePatch(patch);
    return [...configs.values()].flatMap((config) => [...documentsIn(config).keys()]);
  };
  const usual = await documentsWith("machine: { sysctls: { vm.swappiness: '10' } }");
  for (const { location, text } of examples)
    if (location.includes("networking.md") && /Subnets:/.test(text))
      expect(await documentsWith(text), location).toEqual(usual);
});

test("the files of the guide to mixed hardware make one stack, without warnings", async () => {
  const [entries = "", ...files] = examples
    .filter(({ location }) => location.includes("mixed-hardware.md"))
    .map(({ text }) => text);
  const root = project({
    ...Object.fromEntries(files.map((text) => [/^# (.*)/.exec(text)?.[1], text])),
    "stacks/home/patches/groups/longhorn/volume.yaml": exampleIn("disks", "UserVolumeConfig"),
  });
  const { warnings, configs } = await readStack(root, stackFile, {
    ...base,
    schematic: "stacks/home/schematic.yaml",
    patches: "stacks/home/patches",
    nodes: [...base.nodes, ...parse(entries)],
  });
  expect(warnings).toEqual([]);
  expect(configs.get("tower")).toContain("UserVolumeConfig");
  expect(configs.get("pi")).not.toContain("UserVolumeConfig");
});

test("the files of the guide to GPUs give only one node its modules, without warnings", async () => {
  const texts = examples
    .filter(({ location }) => location.includes("extensions.md"))
    .map(({ text }) => text);
  const files = texts.flatMap((text) =>
    text.startsWith("# ") ? [[/^# (.*)/.exec(text)?.[1], text]] : [],
  );
  const { warnings, configs } = await readStack(project(Object.fromEntries(files)), stackFile, {
    ...base,
    patches: "stacks/home/patches",
    nodes: [...base.nodes, ...parse(texts.find((text) => text.startsWith("- hostname")) ?? "")],
  });
  expect(warnings).toEqual([]);
  expect([...configs.keys()].filter((name) => configs.get(name)?.includes("nvidia_uvm"))).toEqual([
    "tower",
  ]);
});
