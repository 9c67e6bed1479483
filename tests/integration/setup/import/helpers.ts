/** Generates machine configs with talosctl, imports them, and checks the resulting stack. */
import { expect } from "vitest";
import { plainSchematic } from "../../../../lib/clients/talos/api.ts";
import { parseCluster } from "../../../../lib/config/cluster.ts";
import { readStack } from "../../../../lib/config/load.ts";
import { generateSecrets } from "../../../../lib/config/machines/generate.ts";
import { fillConfig } from "../../../../lib/config/machines/render.ts";
import { readStackFile } from "../../../../lib/config/settings.ts";
import {
  changedPathsOf,
  changesBetween,
  documentsIn,
} from "../../../../lib/machine-config/parse.ts";
import { valueAtPath } from "../../../../lib/machine-config/read.ts";
import { type FoundConfig, readConfigs } from "../../../../lib/setup/import/read.ts";
import { type ImportOptions, importStack } from "../../../../lib/setup/import/stack.ts";
import { inspectTarget } from "../../../../lib/setup/import/target.ts";
import { writeStack } from "../../../../lib/setup/import/write.ts";
import { defaultSettings, git, project } from "../../../support/project.ts";
import { generateWithTalosctl } from "../../../support/talosctl.ts";

/** The input of an import. */
export interface Fixture extends Partial<ImportOptions> {
  readonly configs: readonly FoundConfig[];
}

// This version's keys are quick to generate.
const bundle = await generateSecrets("v1.6");

/** Builds a machine config document of a kind. */
export const doc = (kind: string, content: object = {}) => ({
  apiVersion: "v1alpha1",
  kind,
  ...content,
});

/** Returns the name of an installer image with the default schematic. */
export const installer = (repository = "metal-installer", version = "v1.14.1") =>
  `factory.talos.dev/${repository}/${plainSchematic}:${version}`;

/**
 * Generates the config of a control plane node such as `c1`, or of a worker such as `w2`.
 * `talosContract` is talosctl's `--talos-version`, which selects the config's format and defaults.
 */
export async function nodeConfig(
  hostname: string,
  talosContract: string,
  ...patches: object[]
): Promise<FoundConfig> {
  const cluster = parseCluster({ ...defaultSettings, kubernetesVersion: "v1.36.3", talosContract });
  const role = hostname.startsWith("c") ? "controlplane" : "worker";
  const all = [doc("HostnameConfig", { auto: "off", hostname }), ...patches];
  const text = await generateWithTalosctl(
    cluster,
    role,
    all.map((patch) => JSON.stringify(patch)),
    bundle,
  );
  return { source: `${hostname}.yaml`, text, address: `10.0.0.1${hostname.slice(1)}` };
}

/** Creates a temporary project in a new git repository. */
export function newProject(): string {
  const root = project();
  git(root, "init", "--quiet");
  return root;
}

/** Imports a fixture as the stack `home`, and writes it. */
export async function importFixture(fixture: Fixture, root = newProject()) {
  const source = await readConfigs(fixture.configs);
  const target = await inspectTarget(root, "home", source.bundle.cluster.id);
  const result = await importStack("home", source, { download: async () => undefined, ...fixture });
  writeStack(root, "home", result, target);
  return {
    ...result,
    root,
    notes: result.followUps.map(({ path, detail }) => `${path}: ${detail}`),
  };
}

/** Loads the imported stack `home`, with some settings overridden. */
export const readImported = (root: string, overrides: object = {}) =>
  readStack(root, "Pulumi.home.yaml", { ...readStackFile(root, "Pulumi.home.yaml"), ...overrides });

/**
 * Imports a fixture, and asserts that the stack reproduces its configs. Also checks that the stack
 * stays valid after an upgrade and with additional nodes.
 */
export async function expectFaithfulImport(fixture: Fixture) {
  const result = await importFixture(fixture);
  expect([...result.differences]).toEqual([]);

  const stack = await readImported(result.root);
  for (const [index, node] of stack.nodes.entries()) {
    const rendered = stack.configs.get(node.hostname) ?? "";
    const config = await fillConfig(node, rendered, result.bundle, result.values);
    const changes = changedPathsOf(changesBetween(fixture.configs[index]?.text ?? "", config));
    expect(changes.filter((path) => !/install(er)?\.image$/.test(path))).toEqual([]);
  }
  await expectValidWithUpgradeAndNewNodes(result.root, stack.configs);
  return { ...result, declared: stack };
}

const addedNodes = [
  { hostname: "new-c", role: "controlplane", address: "192.0.2.1", installDisk: "/dev/vdz" },
  { hostname: "new-w", role: "worker", address: "192.0.2.2", installDisk: "/dev/vdz" },
];

/** Upgrades Talos and Kubernetes, and adds a node of each role. Loading validates each config. */
async function expectValidWithUpgradeAndNewNodes(
  root: string,
  before: ReadonlyMap<string, string>,
) {
  const { nodes } = parseCluster(readStackFile(root, "Pulumi.home.yaml"));
  const { configs } = await readImported(root, {
    talosVersion: "v1.14.9",
    kubernetesVersion: "v1.37.9",
    nodes: [...nodes.map(({ talosVersion, ...node }) => node), ...addedNodes],
  });

  for (const [hostname, config] of configs) {
    const tags = config.match(/(?<=image: \S+\/(kube[\w-]+|[0-9a-f]{64}):)v[\d.]+/g);
    expect(new Set(tags), hostname).toEqual(new Set(["v1.14.9", "v1.37.9"]));
    const changes = changedPathsOf(changesBetween(before.get(hostname) ?? config, config));
    expect(changes.filter((path) => !path.endsWith(".image"))).toEqual([]);
  }
  for (const { hostname } of addedNodes) {
    const config = configs.get(hostname) ?? "";
    const setting = (...paths: string[]) =>
      paths
        .map((path) => valueAtPath(documentsIn(config), path))
        .find((value) => value !== undefined);
    expect(setting("HostnameConfig.hostname", "machine.network.hostname")).toBe(hostname);
    expect(setting("machine.install.diskSelector")).toBeUndefined();
    expect(config).toContain("/dev/vdz");
    for (const { address } of nodes) expect(config).not.toContain(`${address}/`);
  }
  expect(configs.get("new-w")).not.toMatch(/\bvip:|VIPConfig|io\/control-plane|<certs\.\w+\.key/);
}
