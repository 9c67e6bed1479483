import { execFileSync } from "node:child_process";
import {
  appendFileSync,
  cpSync,
  globSync,
  readdirSync,
  readFileSync,
  rmSync,
  statSync,
  writeFileSync,
} from "node:fs";
import { join } from "node:path";
import { describe, expect, test } from "vitest";
import { parse, stringify } from "yaml";
import { keyOf } from "../../../config/apps.ts";
import { readConfigs } from "../../../config/import/read.ts";
import { importStack, type Known } from "../../../config/import/stack.ts";
import { inspectTarget } from "../../../config/import/target.ts";
import { writeStack } from "../../../config/import/write.ts";
import { openStack, readStack, readStackFile } from "../../../config/load.ts";
import { changesBetween } from "../../../config/machine-config.ts";
import { fillConfig, generateSecrets } from "../../../config/render.ts";
import { secretsSourceOf } from "../../../config/schema.ts";
import { parseSchematic } from "../../../config/schematic.ts";
import type { Bundle } from "../../../config/secrets.ts";
import { replaceScalars } from "../../../config/yaml.ts";
import { project } from "../../project.ts";

const repository = join(import.meta.dirname, "../../..");

interface Cluster extends Known {
  configs: { source: string; text: string }[];
  /** In how many lines its owner wrote the same, in the words of Talos. */
  lines: number;
}

const found = (text: string | undefined) =>
  text === undefined ? undefined : { url: "https://factory.talos.dev", text };

/** Where the secrets stand that render.sh threw away. */
const places: [RegExp, (bundle: Bundle, key: "crt" | "key") => string | undefined][] = [
  [/^machine\.token$/, ({ trustdinfo }) => trustdinfo.token],
  [/^machine\.ca\./, ({ certs }, key) => certs.os[key]],
  [/^cluster\.id$/, ({ cluster }) => cluster.id],
  [/^cluster\.secret$/, ({ cluster }) => cluster.secret],
  [/^cluster\.token$/, ({ secrets }) => secrets.bootstraptoken],
  [/^cluster\.\w+EncryptionSecret$/, ({ secrets }) => secrets.secretboxencryptionsecret],
  [/^cluster\.ca\./, ({ certs }, key) => certs.k8s[key]],
  [/^cluster\.aggregatorCA\./, ({ certs }, key) => certs.k8saggregator[key]],
  [/^cluster\.serviceAccount\./, ({ certs }) => certs.k8sserviceaccount.key],
  [/^cluster\.etcd\.ca\./, ({ certs }, key) => certs.etcd[key]],
];

/** What talhelper made of one of the clusters in talhelper/, with secrets. */
async function talhelper(name: string, lines = 0): Promise<Cluster> {
  const folder = join(import.meta.dirname, "talhelper", name);
  const bundle = await generateSecrets("v1.6");
  const withSecrets = (text: string) =>
    replaceScalars(text, ({ value, path }) =>
      value === "thrown-away"
        ? places.find(([place]) => place.test(path))?.[1](
            bundle,
            path.endsWith("crt") ? "crt" : "key",
          )
        : undefined,
    );
  const files = readdirSync(join(folder, "clusterconfig"));
  const talconfig = parse(readFileSync(join(folder, "talconfig.yaml"), "utf8")) as {
    nodes: { hostname: string; ipAddress: string; schematic?: object }[];
  } & Record<"controlPlane" | "worker", { schematic?: object } | undefined>;
  const schematics = [...talconfig.nodes, talconfig.controlPlane, talconfig.worker].map((part) =>
    stringify(part?.schematic ?? {}),
  );
  const own = globSync(join(folder, "schematic.yaml")).map((file) => readFileSync(file, "utf8"));
  return {
    configs: files.map((file) => ({
      source: file.slice(file.indexOf("-") + 1),
      text: withSecrets(readFileSync(join(folder, "clusterconfig", file), "utf8")),
    })),
    addresses: new Map(
      talconfig.nodes.map((node) => [
        (node.hostname.split(".")[0] as string).toLowerCase(),
        node.ipAddress.split(",")[0] as string,
      ]),
    ),
    findSchematic: async (_, id) =>
      found([...schematics, ...own].find((text) => parseSchematic("", text).id === id)),
    lines,
  };
}

/** The machine configs of one of the project's own stacks. */
async function ownStack(name: string): Promise<Cluster> {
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
    findSchematic: async (_, id) =>
      found(stack.nodes.find(({ schematic }) => schematic.id === id)?.schematic.text),
    lines: linesIn(
      globSync(
        join(repository, name === "phoebe" ? "patches" : `stacks/${name}/patches`, "**/*.yaml"),
      ).map((file) => readFileSync(file, "utf8")),
    ),
  };
}

/** Writes the stack of a cluster into a project that git keeps. */
async function imported(cluster: Cluster, root = newProject(), name = "home") {
  const found = await importStack(name, cluster.configs, cluster);
  const target = await inspectTarget(root, name, found.bundle.cluster.id);
  writeStack(root, name, found, target, found.hasOwnNetwork ? undefined : "kube-system/cilium");
  return { ...found, root };
}

function newProject(): string {
  const root = project({ "apps/kube-system/cilium/values.yaml": "" });
  cpSync(
    join(repository, "apps/kube-system/cilium/release.yaml"),
    join(root, "apps/kube-system/cilium/release.yaml"),
  );
  git(root, "init", "--quiet");
  return root;
}

const git = (root: string, ...args: string[]) =>
  execFileSync("git", args, { cwd: root, encoding: "utf8" });
const linesIn = (texts: Iterable<string>) =>
  [...texts].flatMap((text) => text.split("\n")).filter((line) => /^\s*[^\s#-]|^\s*- /.test(line))
    .length;

test.each([
  ["template", talhelper, 118],
  ["groups", talhelper, 67],
  ["bonds", talhelper, 138],
  ["older", talhelper, 79],
  ["flannel", talhelper, 10],
  ["overrides", talhelper, 64],
  ["homelab", ownStack, 0],
  ["phoebe", ownStack, 0],
])(
  "the stack of %s gives each node the config that it has, in no more lines than its owner wrote",
  async (name, read, lines) => {
    const cluster = await read(name, lines);
    const { root, files, values, differences, toDo, hasOwnNetwork } = await imported(cluster);
    expect([...differences]).toEqual([]);
    expect(toDo.filter(({ path }) => !path.startsWith("the installer of"))).toEqual([]);
    const stack = await readStack(
      root,
      "Pulumi.home.yaml",
      readStackFile(root, "Pulumi.home.yaml"),
    );
    expect(stack.releases.map(keyOf)).toEqual(hasOwnNetwork ? [] : ["kube-system/cilium"]);
    const { nodes, bundle } = await readConfigs(cluster.configs);
    for (const [index, { hostname, role }] of nodes.entries()) {
      const config = await fillConfig(
        { hostname, role },
        stack.configs.get(hostname) ?? "",
        bundle,
        values,
      );
      const changes = changesBetween(cluster.configs[index]?.text ?? "", config).map(({ path }) =>
        path.join("."),
      );
      expect(changes.filter((path) => path !== "machine.install.image")).toEqual([]);
    }
    const patches = [...files]
      .filter(([path]) => path.startsWith("patches/"))
      .map(([, text]) => text);
    expect(linesIn(patches)).toBeLessThanOrEqual(cluster.lines);
  },
);

describe("a secret", () => {
  test("never reaches git in clear", async () => {
    const cluster = await talhelper("bonds");
    const auth =
      "machine: { registries: { config: { registry.example: { auth: { username: me, password: hunter2 } } } } }\n";
    const configs = await Promise.all(
      cluster.configs.map(async ({ source, text }) => ({
        source,
        text: text.replace(
          /^machine:\n/m,
          `machine:\n  env: { NB_SETUP_KEY: "48151623", PLAIN: known-elsewhere, JOIN: join with ${/token: "?([^"\n]+)/.exec(text)?.[1]} now }\n  registries: ${JSON.stringify(parse(auth).machine.registries)}\n`,
        ),
      })),
    );
    const { root, values, bundle } = await imported({
      ...cluster,
      configs,
      secrets: ["known-elsewhere"],
    });
    git(root, "add", "--all");
    const tracked = git(root, "ls-files").split("\n").filter(Boolean);
    const texts = tracked.map((file) => readFileSync(join(root, file), "utf8")).join("\n");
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
    // On this computer they are known without 1Password.
    const stack = await readStack(
      root,
      "Pulumi.home.yaml",
      readStackFile(root, "Pulumi.home.yaml"),
    );
    const { secretConfigs } = await openStack(root, stack, { charts: false });
    for (const config of secretConfigs.values()) expect(config).toContain("hunter2");
  });

  test("of another cluster is refused", async () => {
    const [one, other] = [await talhelper("overrides"), await talhelper("overrides")];
    const configs = [...one.configs.slice(0, 2), ...other.configs.slice(2)];
    await expect(readConfigs(configs)).rejects.toThrow("is another cluster's");
  });
});

test("what pulumi up would change, or git would show, is named", async () => {
  const cluster = await talhelper("overrides");
  const configs = cluster.configs.map((config, index) => ({
    ...config,
    text: config.text.replace(
      "kubelet:v1.35.4",
      index === 3 ? "kubelet:v1.35.3" : "kubelet:v1.35.4",
    ),
    talosVersion: index === 3 ? "v1.12.3" : "v1.12.4",
  }));
  const { toDo, differences, stack } = await importStack("home", configs, {
    ...cluster,
    secrets: ["10.27.0.10", "1"],
  });
  expect([...differences]).toEqual([]);
  expect(stack.kubernetesVersion).toBe("v1.35.4");
  expect(toDo.map(({ path, repair }) => `${path}: ${repair}`)).toEqual([
    "weathercock: runs Talos v1.12.3, and a stack has one version: pulumi up installs v1.12.4",
    expect.stringMatching(/^Pulumi.home.yaml: has a value in clear that was encrypted/),
    expect.stringMatching(
      /^stacks\/home\/patches\/nodes\/weathercock\/kubernetes.yaml: keeps kubelet at the version that runs/,
    ),
  ]);
});

test("a cluster with Talos's own network has a stack without apps", async () => {
  const { root } = await imported(await talhelper("flannel"));
  expect(readFileSync(join(root, "Pulumi.home.yaml"), "utf8")).toContain("\n  phoebe:apps: []\n");
});

describe("run again", () => {
  test("it changes nothing that git has, and keeps what is the owner's", async () => {
    const cluster = await talhelper("flannel");
    const { root } = await imported(cluster);
    const file = join(root, "Pulumi.home.yaml");
    writeFileSync(
      file,
      `${readFileSync(file, "utf8").replace("  phoebe:nodes", "  # in the cellar\n  phoebe:nodes")}  phoebe:maxUnavailableWorkers: 2\nencryptionsalt: v1:abc\n`,
    );
    await expect(imported(cluster, root)).rejects.toThrow(
      "git does not have them as they are: git add Pulumi.home.yaml stacks/home",
    );
    git(root, "add", "--all");
    await imported(cluster, root);
    expect(git(root, "diff")).toBe("");
  });

  test("with another cluster it refuses the stack", async () => {
    const { root } = await imported(await talhelper("flannel"));
    await expect(imported(await talhelper("overrides"), root)).rejects.toThrow(
      "Pulumi.home.yaml is the stack of another cluster",
    );
    git(root, "add", "--all");
    await expect(imported(await talhelper("flannel"), root), "of the same name").rejects.toThrow(
      "is the stack of another cluster",
    );
  });

  test("without readable secrets, only the recorded cluster is accepted", async () => {
    const { root, bundle } = await imported(await talhelper("flannel"));
    rmSync(join(root, "stacks/home/talsecret.yaml"));
    expect(await inspectTarget(root, "home", bundle.cluster.id)).toBe("same-cluster");
    await expect(inspectTarget(root, "home", "other")).rejects.toThrow("of another cluster");
    rmSync(join(root, "stacks/home/cluster-id.sha256"));
    await expect(inspectTarget(root, "home", bundle.cluster.id)).rejects.toThrow("Cannot tell");
  });

  test("it loses no file that git ignores", async () => {
    const { root, ...found } = await imported(await talhelper("flannel"));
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

  test("does not take the example for its own stack", async () => {
    const root = projectWithExample();
    rmSync(join(root, secretsSourceOf(readStackFile(root, file)) as string));
    await expect(inspectTarget(root, name, "id")).rejects.toThrow("--stack <name>");
  });
});

test("a stack file from pulumi stack init keeps its salt, and gets no default apps", async () => {
  const root = newProject();
  writeFileSync(join(root, "Pulumi.home.yaml"), "encryptionsalt: v1:abc\n");
  git(root, "add", "--all");
  await imported(await talhelper("flannel"), root);
  expect(parse(readFileSync(join(root, "Pulumi.home.yaml"), "utf8"))).toMatchObject({
    encryptionsalt: "v1:abc",
    config: { "phoebe:apps": [] },
  });
});

test("a node that is added later has a name of its own", async () => {
  const cluster = await talhelper("overrides");
  const configs = cluster.configs.map(({ source, text }) => ({
    source,
    text: text.replace(/^(kind: HostnameConfig)\n(?:\w+: .*\n?)*/m, "$1\nauto: stable\n"),
  }));
  const { files } = await imported({ ...cluster, configs });
  const naming = [...files]
    .filter(([, text]) => text.includes("HostnameConfig"))
    .map(([path]) => path);
  expect(naming).not.toEqual([]);
  expect(naming.filter((path) => !path.startsWith("patches/nodes/"))).toEqual([]);
});

test("a config is also read as talosctl get prints it", async () => {
  const { configs } = await talhelper("flannel");
  const text = stringify({ metadata: { id: "v1alpha1" }, spec: configs[0]?.text });
  const { nodes } = await readConfigs([{ source: "10.0.0.1", text }]);
  expect(nodes[0]).toMatchObject({ hostname: "spade", role: "controlplane" });
});

test("nodes whose configs say no address are named", async () => {
  const cluster = await talhelper("groups");
  await expect(
    importStack("home", cluster.configs, {
      ...cluster,
      addresses: new Map([["gull", "10.22.0.2"]]),
    }),
  ).rejects.toThrow("Add --address heron=<ip> --address lighthouse=<ip>");
});
