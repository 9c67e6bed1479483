/**
 * Machine configs are first rendered with placeholders such as `<name>` and op:// references, and
 * then filled with the secrets. `defaultSettings` has the control plane node c1 and the worker w1.
 */
import { join } from "node:path";
import { describe, expect, test } from "vitest";
import { parseCluster } from "../../../../lib/config/cluster.ts";
import { readStack } from "../../../../lib/config/load.ts";
import { generateSecrets } from "../../../../lib/config/machines/generate.ts";
import { fillConfig, renderConfigs, renderNodes } from "../../../../lib/config/machines/render.ts";
import type { Cluster } from "../../../../lib/config/schema.ts";
import { bundleValues } from "../../../../lib/config/secrets/bundle.ts";
import { readStackFile, stackFiles } from "../../../../lib/config/settings.ts";
import { defaultSettings, project } from "../../../support/project.ts";
import { generateWithTalosctl, parseConfig } from "../../../support/talosctl.ts";

const root = join(import.meta.dirname, "../../../..");
// Shared, because its RSA key takes about a second to generate.
const bundle = await generateSecrets("v1.14");
const cluster = parseCluster(defaultSettings);
const patches = (text: string) =>
  new Map(cluster.nodes.map(({ hostname }) => [hostname, [{ file: "patches/a.yaml", text }]]));

test.each([...stackFiles(root)])(
  "each node of %s gets what talosctl generates with the real secrets",
  async (_, file) => {
    const stack = await readStack(root, file, readStackFile(root, file));
    for (const node of stack.nodes) {
      const rendered = stack.configs.get(node.hostname) ?? "";
      for (const [key, secret] of bundleValues(bundle)) expect(rendered, key).not.toContain(secret);
      const config = await fillConfig(node, rendered, bundle, new Map());
      const texts = node.patches.map(({ text }) => text);
      expect(parseConfig(config)).toEqual(
        parseConfig(
          await generateWithTalosctl(stack as unknown as Cluster, node.role, texts, bundle),
        ),
      );
    }
  },
);

describe("a secret in a patch", () => {
  const reference = "op://vault/wg/key";
  const value = Buffer.alloc(32, 7).toString("base64");
  const patch = (key: string) =>
    `machine:
  network: { interfaces: [{ interface: wg0, wireguard: { privateKey: "${key}" } }] }`;

  test("stays a reference until the config is filled", async () => {
    const configs = await renderConfigs(cluster, patches(patch(reference)));
    const rendered = configs.get("w1") ?? "";
    expect(rendered).toContain(reference);
    const config = await fillConfig(
      { hostname: "w1", role: "worker" },
      rendered,
      bundle,
      new Map([[reference, value]]),
    );
    expect(parseConfig(config)).toEqual(
      parseConfig(await generateWithTalosctl(cluster, "worker", [patch(value)], bundle)),
    );
  });

  test("is not replaced inside a longer value", async () => {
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

  test("is accepted where Talos requires base64", async () => {
    const configs = await renderConfigs(
      cluster,
      patches(`cluster: { acceptedCAs: [{ crt: "${reference}" }] }`),
    );
    expect(configs.get("c1")).toContain(reference);
  });

  test("is validated once its value is known", async () => {
    const configs = await renderConfigs(cluster, patches(patch(reference)));
    const filled = fillConfig(
      { hostname: "w1", role: "worker" },
      configs.get("w1") ?? "",
      bundle,
      new Map([[reference, "hunter2"]]),
    );
    await expect(filled).rejects.toThrow(/^w1: talosctl validate refuses the machine config/);
  });

  test("is not quoted in part by an error, unlike the patch's own text", async () => {
    const taints = `machine: { nodeTaints: { a: "${reference}", b: "c:Misspelt" } }`;
    const rendered = (await renderConfigs(cluster, patches(taints))).get("c1") ?? "";
    const node = { hostname: "c1", role: "controlplane" } as const;
    const values = new Map([[reference, "robot:hunter2"]]);
    const error = await fillConfig(node, rendered, bundle, values).catch(String);
    expect(error).toContain('invalid taint effect: "Misspelt"');
    expect(error).not.toContain("hunter2");
  });
});

describe("the placeholder of one of the cluster's secrets", () => {
  const registry = (name: string) =>
    `{apiVersion: v1alpha1, kind: RegistryTLSConfig, name: ${name}}`;

  test.each([
    ["a name", registry('"<certs.os.key>"'), "<certs.os.key> in RegistryTLSConfig.name"],
    ["a name, with an escape", registry('"\x3ccerts.os.key>"'), "<certs.os.key> in Registry"],
    ["a key", "machine: { env: { <trustdinfo.token>: a } }", "cannot be a key"],
    ["a long key", "machine: { env: { <certs.k8s.key>: a } }", "as a key of machine.env"],
    [
      "an annotation, with an escape and a line break",
      'machine: { nodeAnnotations: { a: "\\x3ccerts.os.key>\\n" } }',
      "nodeAnnotations.a",
    ],
    ["a label", "machine: { nodeLabels: { token: <trustdinfo.token> } }", "nodeLabels.token"],
    ["an annotation", "machine: { nodeAnnotations: { a: <cluster.secret> } }", "nodeAnnotations.a"],
    ["any other field", "machine: { certSANs: [<secrets.bootstraptoken>] }", "machine.certSANs"],
    [
      "an annotation, through an alias",
      "machine: { env: { TOKEN: &a <trustdinfo.token> }, nodeAnnotations: { a: *a } }",
      "nodeAnnotations.a",
    ],
  ])("is refused in %s", async (_, text, message) => {
    await expect(renderConfigs(cluster, patches(text))).rejects.toThrow(message);
  });

  test.each([
    "machine: { files: [{ op: create, path: /var/a, content: <certs.etcd.key> }] }",
    "machine: { nodeAnnotations: { id: <cluster.id>, ca: <certs.k8s.crt> } }",
  ])("is accepted in a file, and anywhere if it is public: %s", async (text) => {
    expect((await renderConfigs(cluster, patches(text))).size).toBeGreaterThan(0);
  });
});

test("an AES-CBC encryption key is never dropped silently", async () => {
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

describe("an old cluster's keys for Secrets", async () => {
  const old = await generateSecrets("v1.2");
  const { bootstraptoken, aescbcencryptionsecret } = old.secrets;
  const secretboxencryptionsecret = Buffer.alloc(32, 7).toString("base64");
  const [aescbc, secretbox] = ["aescbc", "secretbox"].map((name) => ({
    kept: `${name}EncryptionSecret: <secrets.${name}encryptionsecret>`,
    deleted: `${name}EncryptionSecret: { $patch: delete }`,
  }));

  test.each([
    ["v1.2", { aescbcencryptionsecret, secretboxencryptionsecret }, aescbc?.kept, secretbox?.kept],
    ["v1.13", { aescbcencryptionsecret, secretboxencryptionsecret }, aescbc?.kept, secretbox?.kept],
    ["v1.2", { secretboxencryptionsecret }, aescbc?.deleted, secretbox?.kept],
    ["v1.13", { aescbcencryptionsecret }, aescbc?.kept, secretbox?.deleted],
  ])("are refused with advice that works: %s, case %#", async (talosContract, keys, ...lines) => {
    const fill = async (patch: string) => {
      const stack = { ...cluster, talosContract, nodes: cluster.nodes.slice(0, 1) };
      const rendered = (await renderConfigs(stack, patches(patch))).get("c1") ?? "";
      const bundle = { ...old, secrets: { bootstraptoken, ...keys } };
      return fillConfig({ hostname: "c1", role: "controlplane" }, rendered, bundle, new Map());
    };
    await expect(fill("machine: {}")).rejects.toThrow("secrets.md#an-old-clusters-secrets");
    const config = await fill(`cluster:\n  ${lines.join("\n  ")}`);
    for (const key of Object.values(keys)) expect(config).toContain(key);
  });
});

test("kernel arguments that an upgrade would lose cause a warning", async () => {
  const files = {
    "patches/global/install.yaml": "machine: { install: { extraKernelArgs: [net.ifnames=0] } }\n",
  };
  const read = (talosContract: string) =>
    readStack(project(files), "Pulumi.home.yaml", { ...defaultSettings, talosContract });
  expect((await read("v1.11")).warnings).toEqual([
    expect.stringMatching(
      /^c1, w1: machine.install.extraKernelArgs .* is lost .* In a run without an upgrade/,
    ),
  ]);
  await expect(read("v1.13")).rejects.toThrow("customization.extraKernelArgs in the schematic");

  files["patches/global/install.yaml"] =
    "machine: { install: { extraKernelArgs: [quiet], grubUseUKICmdline: false } }";
  expect((await read("v1.13")).warnings).toEqual([expect.stringContaining("in the schematic")]);
});

test.each([
  ["iommu=pt", { talosContract: "v1.11" }, /^c1, w1: .*GRUB ignores .* in schematic.yaml/],
  ["iommu=pt", { talosContract: "v1.11", secureBoot: true }, /^$/],
  ["iommu=pt", { talosContract: "v1.12" }, /^$/],
  ["iommu=pt", { talosContract: "v1.14" }, /^$/],
  ["log={{ ENV.SERVER }}", {}, /^schematic.yaml.*the text \{\{ ENV.SERVER }}/],
  [`ip=\${IP}`, {}, /substitutes no variables/],
  [`talos.config=http://boot/?u=\${uuid}`, {}, /^$/],
])(
  "the schematic's argument %s, with %j, gets warnings that match %s",
  async (argument, settings, expected) => {
    const root = project({
      "schematic.yaml": `customization: { extraKernelArgs: ["${argument}"] }`,
    });
    const { warnings } = await readStack(root, "Pulumi.home.yaml", {
      ...defaultSettings,
      ...settings,
    });
    expect(warnings.join()).toMatch(expected);
  },
);

test("a stack warns of a variable that only talhelper would substitute", async () => {
  const root = project({
    "patches/global/sans.yaml": `machine: { certSANs: ["\${DOMAIN}"] }`,
  });
  expect((await readStack(root, "Pulumi.home.yaml", defaultSettings)).warnings).toEqual([
    expect.stringContaining("sans.yaml:1"),
  ]);
});

describe("a mistake in a patch is reported with its file and a fix", () => {
  test.each<[string, string, string, RegExp]>([
    ["a misspelt key", "v1.13", "machine: { kubelet: { extraConfg: {} } }", /extraConfg/],
    [
      "a singular",
      "v1.13",
      "machine: { sysctl: { a: b } }",
      /^\S+ the document at line 1 has an unknown key: machine.sysctl; did you mean sysctls\?$/,
    ],
    ["no section", "v1.13", "sysctls: { a: b }", /must begin with machine: or cluster:/],
    [
      "a misspelt kind",
      "v1.14",
      "apiVersion: v1alpha1\nkind: HostNameConfig",
      /mean HostnameConfig\?$/,
    ],
    ["a secrets file", "v1.13", "cluster: {}\ncerts:\n  os:\n    key: a", /: certs: os: key:$/],
    [
      "a JSON patch",
      "v1.13",
      "- op: remove\n  path: /cluster/apiServer/admissionControl",
      /^\S+ JSON6902 .*\$patch: delete/,
    ],
    [
      "a hostname",
      "v1.11",
      "machine: { network: { hostname: a } }",
      /renames c1 to a\. .* remove it from the patch/,
    ],
    [
      "a hostname in HostnameConfig",
      "v1.14",
      "apiVersion: v1alpha1\nkind: HostnameConfig\nhostname: a",
      /renames c1 to a\./,
    ],
    [
      "another role",
      "v1.13",
      "machine: { type: worker }",
      /makes c1 a worker\. .* remove it from the patch/,
    ],
    [
      "a port",
      "v1.13",
      "cluster: { controlPlane: { localAPIServerPort: 443 } }",
      /to port 443\. .* at port 6443/,
    ],
    [
      "a port in KubeAPIServerConfig",
      "v1.14",
      "apiVersion: v1alpha1\nkind: KubeAPIServerConfig\napiPort: 443",
      /to port 443\./,
    ],
  ])("%s, with contract %s", async (_, talosContract, text, message) => {
    const read = readStack(project({ "patches/controller/a.yaml": text }), "Pulumi.home.yaml", {
      ...defaultSettings,
      talosContract,
    });
    await expect(read).rejects.toThrow(/^patches\/controller\/a\.yaml: /);
    await expect(read).rejects.toThrow(message);
  });
});

test("a patch may exceed the size limit of a command-line argument", async () => {
  const contents = `kind: ConfigMap\n${"# 0123456789\n".repeat(20_000)}`;
  const configs = await renderConfigs(
    cluster,
    patches(`cluster: { inlineManifests: [{ name: a, contents: ${JSON.stringify(contents)} }] }`),
  );
  expect(parseConfig(configs.get("c1") ?? "")[0]).toMatchObject({
    cluster: { inlineManifests: [{ contents }] },
  });
});

test.each(["", "# a: b\n", "---\n# a: b\n", "---\n---\n# a: b\n", "{}\n", "---\nnull\n"])(
  "a patch of %j is ignored",
  async (text) => {
    const { nodes } = await readStack(
      project({ "patches/global/a.yaml": text }),
      "Pulumi.home.yaml",
      defaultSettings,
    );
    // Only the patch generated from the node's settings and the test project's default remain.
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
  await expect(newer).rejects.toThrow(/talosctl v\d\S+ is too old. Install v1\.99 or newer/);
  await expect(newer).rejects.toThrow("talosVersion v1.99.0 may be a typo");
});

describe("a warning of talosctl", () => {
  const text = "machine: { network: { interfaces: [{ interface: eth7, cidr: 192.0.2.7/24 }] } }\n";
  const read = (patch: string) =>
    readStack(project({ "patches/global/link.yaml": patch }), "Pulumi.home.yaml", defaultSettings);

  test.each([
    ["a patch", text],
    [
      "a patch with a reference",
      text.replace("network:", 'env: { A: "op://vault/item/a" }, network:'),
    ],
  ])("about %s is shown once, also from the cache", async (_, patch) => {
    const warning = expect.stringMatching(/^c1, w1: talosctl warns of a patch: "eth7".*deprecated/);
    expect((await read(patch)).warnings).toEqual([warning]);
    expect((await read(patch)).warnings).toEqual([warning]);
  });

  test.each([
    ["v1.13.9", 0],
    ["v1.14.1", 1],
  ])("that advises a document of Talos 1.14 is shown for %s: %i", async (talosVersion, count) => {
    const files = "machine: { files: [{ op: create, path: /var/a, content: a }] }";
    const older = { ...cluster, talosVersion, talosContract: "v1.13" };
    expect((await renderNodes(older, patches(files))).warnings).toHaveLength(count);
  });

  test("about what phoebe generates is not shown", async () => {
    const generated = new Map([["c1", [{ file: "the stack file", text, forms: {} }]]]);
    expect((await renderNodes(cluster, generated)).warnings).toEqual([]);
    expect((await renderNodes(cluster, patches(text))).warnings).toHaveLength(1);
  });
});
