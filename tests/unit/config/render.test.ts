import { globSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { describe, expect, test } from "vitest";
import { parseAllDocuments } from "yaml";
import { runProgram } from "../../../clients/process.ts";
import { readStack, readStackFile, stackFiles } from "../../../config/load.ts";
import { fillConfig, generateSecrets, renderConfigs } from "../../../config/render.ts";
import { type Cluster, parseCluster } from "../../../config/schema.ts";
import { type Bundle, bundleValues } from "../../../config/secrets.ts";
import { project, values } from "../../project.ts";

const root = join(import.meta.dirname, "../../..");
const documents = (text: string) =>
  (parseAllDocuments(text) as { toJS(): unknown }[]).map((document) => document.toJS());
// Shared, because its RSA key takes about a second to generate.
const bundle = await generateSecrets("v1.14");
const cluster = parseCluster(values);
const patches = (text: string) =>
  new Map(cluster.nodes.map(({ hostname }) => [hostname, [{ file: "patches/a.yaml", text }]]));

/** What talosctl makes with the real secrets. */
function generated(
  stack: Omit<Cluster, "nodes">,
  role: string,
  texts: readonly string[],
  bundle: Bundle,
): Promise<string> {
  return runProgram(
    "talosctl",
    [
      ...[
        "gen",
        "config",
        stack.clusterName,
        stack.endpoint,
        "--with-secrets",
        "/dev/stdin",
        "--talos-version",
        stack.talosContract,
      ],
      ...[
        "--kubernetes-version",
        stack.kubernetesVersion.slice(1),
        "--output-types",
        role,
        "--output",
        "-",
        "--with-docs=false",
        "--with-examples=false",
      ],
      ...texts.flatMap((text) => [
        `--config-patch-${role === "worker" ? "worker" : "control-plane"}`,
        text,
      ]),
    ],
    { inputs: [JSON.stringify(bundle)] },
  );
}

test.each([...stackFiles(root)])(
  "each node of %s gets what talosctl makes with the cluster's own secrets",
  async (_, file) => {
    const stack = await readStack(root, file, readStackFile(root, file));
    for (const node of stack.nodes) {
      const shown = stack.configs.get(node.hostname) ?? "";
      for (const [key, secret] of bundleValues(bundle)) expect(shown, key).not.toContain(secret);
      const config = await fillConfig(node, shown, bundle, new Map());
      const texts = node.patches.map(({ text }) => text);
      expect(documents(config)).toEqual(
        documents(await generated(stack as unknown as Cluster, node.role, texts, bundle)),
      );
    }
  },
);

describe("a secret in a patch", () => {
  const reference = "op://vault/wg/key";
  const value = Buffer.alloc(32, 7).toString("base64");
  const patch = (key: string) =>
    `machine: { network: { interfaces: [{ interface: wg0, wireguard: { privateKey: "${key}" } }] } }`;

  test("is a reference for people, and itself for the node", async () => {
    const configs = await renderConfigs(cluster, patches(patch(reference)));
    const shown = configs.get("w1") ?? "";
    expect(shown).toContain(reference);
    const config = await fillConfig(
      { hostname: "w1", role: "worker" },
      shown,
      bundle,
      new Map([[reference, value]]),
    );
    expect(documents(config)).toEqual(
      documents(await generated(cluster, "worker", [patch(value)], bundle)),
    );
  });

  test("is not looked for in a longer text", async () => {
    const configs = await renderConfigs(
      cluster,
      patches(`machine: { env: { A: 'say "<name>" twice' } }`),
    );
    const filled = await fillConfig(
      { hostname: "w1", role: "worker" },
      configs.get("w1") ?? "",
      bundle,
      new Map(),
    );
    expect(filled).toContain('say "<name>" twice');
  });

  test("may stand where Talos takes base64 alone", async () => {
    const configs = await renderConfigs(
      cluster,
      patches(`cluster: { acceptedCAs: [{ crt: "${reference}" }] }`),
    );
    expect(configs.get("c1")).toContain(reference);
  });

  test("is in no message of a config that Talos refuses", async () => {
    const configs = await renderConfigs(cluster, patches(patch(reference)));
    const filled = fillConfig(
      { hostname: "w1", role: "worker" },
      configs.get("w1") ?? "",
      bundle,
      new Map([[reference, "hunter2"]]),
    );
    await expect(filled).rejects.toThrow(/^w1: talosctl validate refuses the machine config/);
    await expect(filled).rejects.not.toThrow(/hunter2/);
  });
});

test("an old key by which Secrets are encrypted is kept, or the run stops", async () => {
  const bundle = await generateSecrets("v1.2");
  expect(bundle.secrets.aescbcencryptionsecret).toBeTruthy();
  const config = async (talosContract: string) => {
    const configs = await renderConfigs({ ...cluster, talosContract }, patches("machine: {}"));
    return fillConfig(
      { hostname: "c1", role: "controlplane" },
      configs.get("c1") ?? "",
      bundle,
      new Map(),
    );
  };
  expect(await config("v1.2")).toContain(bundle.secrets.aescbcencryptionsecret);
  await expect(config("v1.13")).rejects.toThrow(/<?secrets.(aescbc|secretbox)encryptionsecret/);
});

test("kernel arguments that an upgrade would lose are warned of", async () => {
  const files = {
    "patches/global/install.yaml": "machine: { install: { extraKernelArgs: [net.ifnames=0] } }\n",
  };
  const read = (talosContract: string) =>
    readStack(project(files), "Pulumi.home.yaml", { ...values, talosContract });
  expect((await read("v1.11")).warnings).toEqual([
    expect.stringMatching(
      /^machine.install.extraKernelArgs of c1, w1: is lost when Talos is upgraded/,
    ),
  ]);
  await expect(read("v1.13")).rejects.toThrow("talosctl validate refuses");
});

describe("a mistake in a patch is told with its file and its repair", () => {
  const install = "machine: { install: { disk: /dev/sdb } }";
  test.each<[string, string, string, RegExp]>([
    ["a misspelt key", "v1.13", "machine: { kubelet: { extraConfg: {} } }", /extraConfg/],
    [
      "a JSON patch",
      "v1.13",
      "- op: remove\n  path: /cluster/apiServer/admissionControl",
      /^\S+ JSON6902 .*\$patch: delete/,
    ],
    [
      "a hostname",
      "v1.13",
      "machine: { network: { hostname: c1.example.org } }",
      /hostname is already set.* remove it from the patch/,
    ],
    [
      "one name for all nodes",
      "v1.11",
      "machine: { network: { hostname: a } }",
      /it names c1 a\. .* remove it from the patch/,
    ],
    [
      "the same in a document",
      "v1.14",
      "apiVersion: v1alpha1\nkind: HostnameConfig\nhostname: a",
      /it names c1 a\./,
    ],
    [
      "another role",
      "v1.13",
      "machine: { type: worker }",
      /it makes c1 a worker\. .* remove it from the patch/,
    ],
    ["a disk", "v1.14", install, /incompatible .* installDisk in the stack file/],
    [
      "an older way",
      "v1.14",
      "machine: { nodeLabels: { a: b } }",
      /nodeLabels is already set .* KubeNodeConfig for labels/,
    ],
    [
      "a port",
      "v1.13",
      "cluster: { controlPlane: { localAPIServerPort: 443 } }",
      /to port 443\. .* at port 6443/,
    ],
    [
      "the same in a document",
      "v1.14",
      "apiVersion: v1alpha1\nkind: KubeAPIServerConfig\napiPort: 443",
      /to port 443\./,
    ],
  ])("%s, by contract %s", async (_, talosContract, text, message) => {
    const read = readStack(project({ "patches/controller/a.yaml": text }), "Pulumi.home.yaml", {
      ...values,
      talosContract,
    });
    await expect(read).rejects.toThrow(/^patches\/controller\/a\.yaml: /);
    await expect(read).rejects.toThrow(message);
  });
});

test("a patch may be as large as it likes", async () => {
  const contents = `kind: ConfigMap\n${"# 0123456789\n".repeat(20_000)}`;
  const configs = await renderConfigs(
    cluster,
    patches(`cluster: { inlineManifests: [{ name: a, contents: ${JSON.stringify(contents)} }] }`),
  );
  expect(documents(configs.get("c1") ?? "")[0]).toMatchObject({
    cluster: { inlineManifests: [{ contents }] },
  });
});

test.each(["", "# a: b\n", "---\n# a: b\n", "---\n---\n# a: b\n", "{}\n", "---\nnull\n"])(
  "a patch of %j says nothing",
  async (text) => {
    const { nodes } = await readStack(
      project({ "patches/global/a.yaml": text }),
      "Pulumi.home.yaml",
      values,
    );
    expect(nodes[0]?.patches.map(({ file }) => file)).toEqual([
      expect.stringContaining("c1's entry"),
      "patches/global/time.yaml",
    ]);
  },
);

test("a talosctl that is older than the declared Talos is refused", async () => {
  const newer = renderConfigs(
    { ...cluster, talosVersion: "v1.99.0" },
    patches("machine: { sysctls: { a: b } }"),
  );
  await expect(newer).rejects.toThrow(
    /^talosctl v\d\S+ is too old for this cluster. Install v1\.99\.0/,
  );
});

describe("documents of every kind that Talos has can be patches", async () => {
  const module = ["mod", "download", "-json", "github.com/siderolabs/talos/pkg/machinery"];
  const { Dir: machinery } = JSON.parse(
    await runProgram("go", ["-C", join(root, "lab"), ...module]),
  ) as { Dir: string };
  const schema = JSON.parse(
    readFileSync(join(machinery, "config/schemas/config.schema.json"), "utf8"),
  );
  const definitions = Object.values(schema.$defs) as {
    properties?: { kind?: { enum?: string[] } };
  }[];
  const kinds = definitions.flatMap(({ properties }) => properties?.kind?.enum ?? []);
  // Talos's own examples, and some for kinds of which it has none that passes its own checks.
  const document = (kind: string, rest: string): [string, string[]] => [
    kind,
    [`apiVersion: v1alpha1\nkind: ${kind}\n${rest}`],
  ];
  const examples = new Map<string, string[]>([
    document("ContainerConfig", "name: web\nimage: docker.io/library/nginx:1.27"),
    document("ExtensionServiceConfig", "name: nut-client\nenvironment: [A=b]"),
    document("KmsgLogConfig", "name: logs\nurl: tcp://10.0.0.1:3000"),
    document("RegistryTLSConfig", "name: registry.example\ninsecureSkipVerify: true"),
  ]);
  for (const file of globSync("config/types/*/testdata/**/*.yaml", { cwd: machinery })) {
    for (const text of readFileSync(join(machinery, file), "utf8").split(/^---$/m)) {
      const kind = /^kind: (\w+)/m.exec(text)?.[1];
      if (kind) examples.set(kind, [...(examples.get(kind) ?? []), text]);
    }
  }
  const [node] = cluster.nodes as [Cluster["nodes"][0]];
  const newest = { ...cluster, talosContract: "v1.14", nodes: [node] };

  const ofSecrets = [
    "DiscoveryIdentityConfig",
    "KubeAPIServerCAConfig",
    "KubeAggregatorCAConfig",
    "KubeServiceAccountConfig",
  ];
  test.each(ofSecrets)("%s cannot bring other secrets than the cluster's", async (kind) => {
    const patch = {
      file: kind,
      text: examples.get(kind)?.find((text) => /key|secret/i.test(text)) ?? "",
    };
    const rendered = await renderConfigs(newest, new Map([[node.hostname, [patch]]]));
    await expect(
      fillConfig(node, rendered.get(node.hostname) ?? "", bundle, new Map()),
    ).rejects.toThrow("has no place for");
  });

  // KubeSpanEndpoints is what the schema calls KubeSpanEndpointsConfig.
  const others = [...new Set([...kinds, ...examples.keys()])].filter(
    (kind) => !ofSecrets.includes(kind) && kind !== "KubeSpanEndpoints",
  );
  test.each(others)("%s", async (kind) => {
    const problems: string[] = [];
    for (const text of examples.get(kind) ?? []) {
      const patch = { file: kind, text };
      const rendered = await renderConfigs(newest, new Map([[node.hostname, [patch]]])).catch(
        (error: Error) => void problems.push(error.message),
      );
      if (!rendered) continue;
      const config = await fillConfig(node, rendered.get(node.hostname) ?? "", bundle, new Map());
      expect(documents(config)).toEqual(
        documents(await generated(newest, node.role, [text], bundle)),
      );
      expect(config).toContain(`kind: ${kind}`);
      return;
    }
    expect.unreachable(`no example of ${kind} can be a patch: ${problems.join("; ")}`);
  });
});
