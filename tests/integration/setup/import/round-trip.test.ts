import {
  appendFileSync,
  cpSync,
  globSync,
  readFileSync,
  rmSync,
  statSync,
  writeFileSync,
} from "node:fs";
import { join } from "node:path";
import { describe, expect, test } from "vitest";
import { parse, stringify } from "yaml";
import { openStack, readStack } from "../../../../lib/config/load.ts";
import { generateSecrets } from "../../../../lib/config/machines/generate.ts";
import { fillConfig } from "../../../../lib/config/machines/render.ts";
import { parseSchematic } from "../../../../lib/config/machines/schematic.ts";
import { secretsSourceOf } from "../../../../lib/config/schema.ts";
import { readStackFile } from "../../../../lib/config/settings.ts";
import { readConfigs } from "../../../../lib/setup/import/read.ts";
import { inspectTarget } from "../../../../lib/setup/import/target.ts";
import { writeStack } from "../../../../lib/setup/import/write.ts";
import { git } from "../../../support/project.ts";
import { expectFaithfulImport, type Fixture, importFixture, newProject } from "./helpers.ts";
import { talhelperConfigs } from "./talhelper.ts";

const repository = join(import.meta.dirname, "../../../..");

interface Cluster extends Fixture {
  /** The number of lines in the hand-written patches. */
  handWrittenLines: number;
}

/** Returns talhelper's output for one of the clusters in talhelper/, with new secrets. */
async function talhelperFixture(name: string, handWrittenLines = 0): Promise<Cluster> {
  const folder = join(import.meta.dirname, "talhelper", name);
  const talconfig = parse(readFileSync(join(folder, "talconfig.yaml"), "utf8")) as {
    nodes: { hostname: string; ipAddress: string; schematic?: object }[];
  } & Record<"controlPlane" | "worker", { schematic?: object } | undefined>;
  const schematics = [...talconfig.nodes, talconfig.controlPlane, talconfig.worker].map((part) =>
    stringify(part?.schematic ?? {}),
  );
  const schematicFiles = globSync(join(folder, "schematic.yaml")).map((file) =>
    readFileSync(file, "utf8"),
  );
  return {
    configs: await talhelperConfigs(name),
    addresses: new Map(
      talconfig.nodes.map((node) => [
        (node.hostname.split(".")[0] as string).toLowerCase(),
        node.ipAddress.split(",")[0] as string,
      ]),
    ),
    download: async (url) =>
      [...schematics, ...schematicFiles].find((text) => url.endsWith(parseSchematic("", text).id)),
    handWrittenLines,
  };
}

/** The machine configs of one of the project's own stacks. */
async function exampleStack(name: string): Promise<Cluster> {
  const stack = await readStack(
    repository,
    `Pulumi.${name}.yaml`,
    readStackFile(repository, `Pulumi.${name}.yaml`),
  );
  const bundle = await generateSecrets("v1.6");
  const fill = async ({ hostname, role }: (typeof stack.nodes)[number]) => ({
    source: `${hostname}.yaml`,
    text: await fillConfig(
      { hostname, role },
      stack.configs.get(hostname) ?? "",
      bundle,
      new Map(),
    ),
  });
  return {
    configs: await Promise.all(stack.nodes.map(fill)),
    addresses: new Map(stack.nodes.map(({ hostname, address }) => [hostname, address])),
    download: async (url) =>
      stack.nodes.find(({ schematic }) => url.endsWith(schematic.id))?.schematic.text,
    handWrittenLines: countYamlLines(
      globSync(
        join(repository, name === "phoebe" ? "patches" : `stacks/${name}/patches`, "**/*.yaml"),
      ).map((file) => readFileSync(file, "utf8")),
    ),
  };
}

/** Counts YAML lines, without blank lines, comments and document separators. */
const countYamlLines = (texts: Iterable<string>) =>
  [...texts].flatMap((text) => text.split("\n")).filter((line) => /^\s*[^\s#-]|^\s*- /.test(line))
    .length;

// Columns: cluster, loader, hand-written lines. `exampleStack` counts those lines itself.
test.each([
  ["template", talhelperFixture, 118],
  ["groups", talhelperFixture, 67],
  ["bonds", talhelperFixture, 138],
  ["older", talhelperFixture, 79],
  ["flannel", talhelperFixture, 10],
  ["overrides", talhelperFixture, 64],
  ["homelab", exampleStack, 0],
  ["phoebe", exampleStack, 0],
])(
  "importing %s reproduces its configs, with patches no longer than the hand-written ones",
  async (name, read, handWrittenLines) => {
    const cluster = await read(name, handWrittenLines);
    const { files, notes } = await expectFaithfulImport(cluster);
    expect(
      notes.filter((note) => !/installer image|oldest Talos|not set the hostname/.test(note)),
    ).toEqual([]);
    const patches = [...files]
      .filter(([path]) => path.startsWith("patches/"))
      .map(([, text]) => text);
    expect(countYamlLines(patches)).toBeLessThanOrEqual(cluster.handWrittenLines);
  },
);

describe("a secret", () => {
  test("is never tracked by git", async () => {
    const cluster = await talhelperFixture("bonds");
    const auth = { username: "me", password: "hunter2" };
    const registries = JSON.stringify({ config: { "registry.example": { auth } } });
    const configs = cluster.configs.map(({ source, text }) => {
      const JOIN = `join with ${/token: "?([^"\n]+)/.exec(text)?.[1]} now`;
      const env = JSON.stringify({ NB_SETUP_KEY: "48151623", PLAIN: "known-elsewhere", JOIN });
      const added = `machine:\n  env: ${env}\n  registries: ${registries}\n`;
      return { source, text: text.replace(/^machine:\n/m, added) };
    });
    const { root, values, bundle } = await importFixture({
      ...cluster,
      configs,
      secrets: ["known-elsewhere"],
    });
    git(root, "add", "--all");
    const tracked = git(root, "ls-files").split("\n").filter(Boolean);
    const texts = tracked.map((file) => readFileSync(join(root, file), "utf8")).join("\n");
    // The fixture already has a WireGuard key (AAA…) and a UPS password (MONITOR…).
    expect([...values.values()].map((value) => value.split("\n")[0]).sort()).toEqual([
      "48151623",
      "AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA=",
      "MONITOR ups@10.23.0.2 1 monitor invented secondary",
      "hunter2",
      `join with ${bundle.trustdinfo.token} now`,
      "known-elsewhere",
    ]);
    for (const secret of [...values.values(), bundle.certs.os.key, bundle.trustdinfo.token])
      expect(texts).not.toContain(secret);
    for (const file of ["talsecret.yaml", "patch-secrets.json"])
      expect(statSync(join(root, "stacks/home", file)).mode & 0o777).toBe(0o600);
    // The local values file resolves the references.
    const stack = await readStack(
      root,
      "Pulumi.home.yaml",
      readStackFile(root, "Pulumi.home.yaml"),
    );
    const { secretConfigs } = await openStack(root, stack, { charts: false });
    for (const config of secretConfigs.values()) expect(config).toContain("hunter2");
  });

  test("of another cluster is refused", async () => {
    // Each call generates new secrets, so these are different clusters.
    const [one, other] = [await talhelperFixture("overrides"), await talhelperFixture("overrides")];
    const configs = [...one.configs.slice(0, 2), ...other.configs.slice(2)];
    await expect(readConfigs(configs)).rejects.toThrow("belongs to another cluster");
  });
});

test("pinned images and plaintext secrets are reported", async () => {
  const cluster = await talhelperFixture("overrides");
  const configs = cluster.configs.map((config) => ({
    ...config,
    text: config.text.replace(
      "kubelet:v1.35.4",
      config.source === "weathercock.yaml" ? "kubelet:v1.35.3" : "kubelet:v1.35.4",
    ),
  }));
  const { notes, differences, stack } = await importFixture({
    ...cluster,
    configs,
    // Treat an address that ends up in the stack file as a secret.
    secrets: ["10.27.0.10", "1"],
  });
  expect([...differences]).toEqual([]);
  expect(stack.kubernetesVersion).toBe("v1.35.4");
  expect(notes).toEqual([
    expect.stringMatching(/: v1.12.4 is older than v1.13.* Upgrade it/),
    expect.stringMatching(/^weathercock: its config does not set the hostname/),
    expect.stringMatching(/^weathercock: a patch pins kubelet/),
    expect.stringMatching(/^Pulumi.home.yaml: has a value in plain text/),
  ]);
});

test("a config without an image for kube-proxy is not said to pin one", async () => {
  const cluster = await talhelperFixture("flannel");
  const configs = cluster.configs.map((config) => ({
    ...config,
    text: config.text.replace(/image: \S+\/kube-proxy:\S+/, "mode: nftables"),
  }));
  const { notes } = await importFixture({ ...cluster, configs });
  expect(notes.filter((note) => note.includes("kube-proxy"))).toEqual([
    expect.stringContaining("has no image for kube-proxy"),
  ]);
});

test("a cluster whose CNI Talos deploys gets a stack without apps", async () => {
  const { root } = await importFixture(await talhelperFixture("flannel"));
  expect(readFileSync(join(root, "Pulumi.home.yaml"), "utf8")).toContain("\n  phoebe:apps: []\n");
});

describe("a second import", () => {
  test("changes no tracked file, and keeps the user's keys and comments", async () => {
    const cluster = await talhelperFixture("flannel");
    const { root } = await importFixture(cluster);
    const file = join(root, "Pulumi.home.yaml");
    writeFileSync(
      file,
      readFileSync(file, "utf8").replace("  phoebe:nodes", "  # in the cellar\n$&"),
    );
    appendFileSync(file, "  phoebe:maxUnavailableWorkers: 2\nencryptionsalt: v1:abc\n");
    await expect(importFixture(cluster, root)).rejects.toThrow(
      "Stage them first: git add Pulumi.home.yaml stacks/home",
    );
    git(root, "add", "--all");
    await importFixture(cluster, root);
    expect(git(root, "diff")).toBe("");
  });

  test("refuses another cluster", async () => {
    const { root } = await importFixture(await talhelperFixture("flannel"));
    await expect(importFixture(await talhelperFixture("overrides"), root)).rejects.toThrow(
      "Pulumi.home.yaml is the stack of another cluster",
    );
    git(root, "add", "--all");
    await expect(
      importFixture(await talhelperFixture("flannel"), root),
      "of the same name",
    ).rejects.toThrow("is the stack of another cluster");
  });

  test("identifies the cluster by cluster-id.sha256 if the secrets are missing", async () => {
    const { root, bundle } = await importFixture(await talhelperFixture("flannel"));
    rmSync(join(root, "stacks/home/talsecret.yaml"));
    expect(await inspectTarget(root, "home", bundle.cluster.id)).toBe("same-cluster");
    await expect(inspectTarget(root, "home", "other")).rejects.toThrow("of another cluster");
    rmSync(join(root, "stacks/home/cluster-id.sha256"));
    await expect(inspectTarget(root, "home", bundle.cluster.id)).rejects.toThrow("Cannot tell");
  });

  test("loses no file that git ignores", async () => {
    const { root, ...found } = await importFixture(await talhelperFixture("flannel"));
    const path = (file: string) => join(root, "stacks/home", file);
    appendFileSync(path(".gitignore"), "key.yaml\n");
    appendFileSync(path("talsecret.yaml"), "# an older key\n");
    writeFileSync(path("patches/key.yaml"), "");
    git(root, "add", "--all");
    expect(() => writeStack(root, "home", found, "same-cluster")).toThrow("patches/key.yaml");

    rmSync(path("patches/key.yaml"));
    writeStack(root, "home", found, "same-cluster");
    expect(readFileSync(globSync(path("*.bak"))[0] ?? "", "utf8")).toContain("an older key");
    expect(git(root, "ls-files", "--modified", "--others", "--exclude-standard")).toBe("");
  });
});

describe.each(["homelab", "phoebe"])("a cluster named like the example %s", (name) => {
  const file = `Pulumi.${name}.yaml`;

  function projectWithExample(): string {
    const root = newProject();
    for (const path of [file, `stacks/${name}`])
      cpSync(join(repository, path), join(root, path), { recursive: true });
    git(root, "add", "--all");
    return root;
  }

  test("does not replace files that another stack uses", async () => {
    const root = projectWithExample();
    writeFileSync(
      join(root, "Pulumi.prod.yaml"),
      `config: { phoebe:patches: ./stacks/${name}/patches }`,
    );
    await expect(inspectTarget(root, name, "id")).rejects.toThrow("Pulumi.prod.yaml uses files");
  });

  test("does not mistake the example for an earlier import", async () => {
    const root = projectWithExample();
    rmSync(join(root, secretsSourceOf(readStackFile(root, file)) as string));
    await expect(inspectTarget(root, name, "id")).rejects.toThrow("--stack <name>");
  });
});

test("a stack file from pulumi stack init keeps its salt, and gets no default apps", async () => {
  const root = newProject();
  writeFileSync(join(root, "Pulumi.home.yaml"), "encryptionsalt: v1:abc\n");
  git(root, "add", "--all");
  await importFixture(await talhelperFixture("flannel"), root);
  expect(parse(readFileSync(join(root, "Pulumi.home.yaml"), "utf8"))).toMatchObject({
    encryptionsalt: "v1:abc",
    config: { "phoebe:apps": [] },
  });
});

test("a node that is added later inherits no hostname setting", async () => {
  const cluster = await talhelperFixture("overrides");
  const configs = cluster.configs.map(({ source, text }) => ({
    source,
    text: text.replace(/^(kind: HostnameConfig)\n(?:\w+: .*\n?)*/m, "$1\nauto: stable\n"),
  }));
  const { files } = await importFixture({ ...cluster, configs });
  const hostnamePatches = [...files]
    .filter(([, text]) => text.includes("HostnameConfig"))
    .map(([path]) => path);
  expect(hostnamePatches).not.toEqual([]);
  expect(hostnamePatches.filter((path) => !path.startsWith("patches/nodes/"))).toEqual([]);
});

test("the error asks for --address for every node that lacks one", async () => {
  const cluster = await talhelperFixture("groups");
  await expect(
    importFixture({
      ...cluster,
      addresses: new Map([["gull", "10.22.0.2"]]),
    }),
  ).rejects.toThrow(/--address heron=<ip>.*--address lighthouse=<ip>/s);
});
