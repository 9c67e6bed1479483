/** An import keeps the repository's own files, and writes the rest as a reviewer would expect. */
import { appendFileSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { describe, expect, test } from "vitest";
import { parseAllDocuments } from "yaml";
import { Repository } from "../../../../lib/config/apps/flux/repository.ts";
import { parseSchematic } from "../../../../lib/config/machines/schematic.ts";
import { findOwnPatches, listReusableFiles } from "../../../../lib/setup/import/old-files.ts";
import { git, project } from "../../../support/project.ts";
import {
  doc,
  expectFaithfulImport,
  importFixture,
  installer,
  nodeConfig,
  readImported,
} from "./helpers.ts";

const install = { machine: { install: { image: installer() } } };
const documentsOf = (patch: string | object) =>
  typeof patch === "string" ? parseAllDocuments(patch).map((each) => each.toJS()) : [patch];

/** Imports nodes that were made from these patches, by hostname, beside a repository's files. */
async function importWith(
  patches: Record<string, (string | object)[]>,
  repositoryFiles: Record<string, string> = {},
  contract = "v1.13",
) {
  const base = contract === "v1.13" ? install : doc("UnattendedInstallConfig", unattended);
  const generated = await Promise.all(
    Object.entries(patches).map(([hostname, own]) =>
      nodeConfig(hostname, contract, base, ...own.flatMap(documentsOf)),
    ),
  );
  const configs = generated.map((config, index) => ({ ...config, address: `10.0.0.1${index}` }));
  const fixture = { configs, repositoryFiles: new Map(Object.entries(repositoryFiles)) };
  const result = await expectFaithfulImport(fixture);
  const pathsWith = (text: string) =>
    [...result.files].filter(([, content]) => content.includes(text)).map(([path]) => path);
  return { ...result, configs, pathsWith };
}

const unattended = {
  installer: { image: installer() },
  provisioning: { diskSelector: { match: 'disk.dev_path == "/dev/sda"' } },
};

const swappiness = "machine:\n  sysctls:\n    vm.swappiness: 10   # The disks are slow.\n";
const sans = (...names: string[]) => `# Names.\nmachine: { certSANs: [${names}] }\n`;

describe("a patch of the repository", () => {
  test("is copied unchanged into the folder of the nodes that have it", async () => {
    const gpu = "# For the GPUs.\nmachine: { nodeAnnotations: { gpu: present } }\n";
    const etcd = "# For Prometheus.\ncluster: { etcd: { extraArgs: { metrics: extensive } } }\n";
    const { files, pathsWith, stack } = await importWith(
      { c1: [swappiness, etcd], w1: [swappiness, gpu], w2: [swappiness, gpu], w3: [swappiness] },
      {
        "all/10-sysctls.yaml": swappiness,
        "control-plane/10-sysctls.yaml": swappiness,
        "patches/etcd.yaml.tpl": etcd,
        "patches/gpu.yaml": gpu,
        "patches/unused.yaml": "machine: { sysctls: { vm.swappiness: 20 } }",
      },
    );
    expect(files.get("patches/global/10-sysctls.yaml")).toBe(swappiness);
    expect(["swappiness", "extensive", "present"].map(pathsWith)).toEqual([
      ["patches/global/10-sysctls.yaml"],
      ["patches/controller/etcd.yaml"],
      ["patches/groups/gpu/gpu.yaml"],
    ]);
    expect(stack.nodes).toMatchObject([{}, { groups: ["gpu"] }, { groups: ["gpu"] }, {}]);
  });

  test("loses the settings that would override the stack file", async () => {
    const all = `# For all.\nmachine:\n  time: { servers: [ntp.example] }\n  install:\n    disk: /dev/sda\n    image: ${installer()}\n`;
    const { files, declared } = await importWith({ c1: [all], w1: [all] }, { "all.yaml": all });
    expect(files.get("patches/global/all.yaml")).toBe(
      "# For all.\nmachine:\n  time: { servers: [ ntp.example ] }\n",
    );
    expect(declared.warnings.join()).not.toContain("installer image");
  });

  test("gets talhelper's escaped deletion back", async () => {
    const patch = "# Off.\ncluster: { apiServer: { admissionControl: { $$patch: delete } } }\n";
    const config = await nodeConfig("c1", "v1.13", install);
    const text = config.text.replace(/^( +)admissionControl:.*\n(\1 .*\n)+/m, "");
    const { files } = await expectFaithfulImport({
      configs: [{ ...config, text }],
      repositoryFiles: new Map([["patches/controller/admission.yaml", patch]]),
    });
    expect(files.get("patches/controller/admission.yaml")).toContain("{ $patch: delete }");
  });

  test("is not made global if a later worker would get the virtual IP", async () => {
    const vip = "apiVersion: v1alpha1\nkind: Layer2VIPConfig\nname: 10.0.0.8\nlink: eth0\n";
    const { pathsWith } = await importWith(
      { c1: [vip], c2: [vip] },
      { "all/vip.yaml": vip },
      "v1.14",
    );
    expect(pathsWith("Layer2VIPConfig")).toEqual(["patches/controller/network.yaml"]);
  });

  test("is left out if its items would end up in another order", async () => {
    const patches = [sans("b.example", "a.example")];
    const { reusedFiles } = await importWith(
      { c1: patches, w1: patches },
      { "sans.yaml": sans("a.example") },
    );
    expect(reusedFiles).toEqual([]);
  });

  test("is left out if Talos refuses it, and the others stay", async () => {
    const { reusedFiles } = await importWith(
      { c1: [swappiness], w1: [swappiness] },
      {
        "values.yaml": "cluster: { enabled: false }",
        "anchor.yaml": "machine: { install: { disk: &d /dev/sda }, nodeLabels: { disk: *d } }",
        "sysctls.yaml": swappiness,
      },
    );
    expect(reusedFiles).toEqual(["sysctls.yaml"]);
  });

  test("is left out if it has a secret in plain text", async () => {
    const patch = "machine: { env: { TOKEN: hunter2 } }";
    const { pathsWith } = await importWith({ c1: [patch] }, { "env.yaml": patch });
    expect(pathsWith("hunter2")).toEqual([]);
  });

  test("keeps its name beside a generated file of the same topic", async () => {
    const patches = ["machine: { certSANs: [a.example] }", "machine: { certSANs: [b.example] }"];
    const { pathsWith } = await importWith(
      { c1: patches, w1: patches },
      { "machine.yaml": sans("a.example") },
    );
    expect(["a.example", "b.example"].map(pathsWith)).toEqual([
      ["patches/global/machine.yaml"],
      ["patches/global/machine_imported.yaml"],
    ]);
  });
});

describe("a patch keeps its scope", () => {
  const kubelet = "machine: { nodeLabels: { site: shed }, kubelet: { clusterDNS: [10.96.0.53] } }";

  test("if it is global and has a label, on a cluster of one node", async () => {
    const { pathsWith } = await importWith({ c1: [kubelet] }, { "all/dns.yaml": kubelet });
    expect(pathsWith("clusterDNS")).toEqual(["patches/global/dns.yaml"]);
  });

  test("if it is for the workers, and there is only one", async () => {
    const { pathsWith } = await importWith({ c1: [], w1: [kubelet] }, { "worker/a.yaml": kubelet });
    expect(pathsWith("clusterDNS")).toEqual(["patches/worker/a.yaml"]);
  });

  test("if it is for one node and cannot be copied, or has that node's name", async () => {
    const { pathsWith } = await importWith(
      { c1: [swappiness, sans("c1.example")] },
      { "c1/swap.yaml.j2": "machine:\n  sysctls:\n    vm.swappiness: {{ amount }}" },
    );
    for (const text of ["swappiness", "c1.example"])
      expect(pathsWith(text)).toEqual([expect.stringContaining("nodes/c1/")]);
  });
});

describe("a directory in phoebe's layout", () => {
  const time = "machine: { time: { servers: [time.example] } }";

  async function importBeside(files: Record<string, string>) {
    const root = project(files);
    const patches = [time, swappiness].flatMap(documentsOf);
    const config = await nodeConfig("c1", "v1.13", install, ...patches);
    const text = config.text.replace(/^( +)admissionControl:.*\n(\1 .*\n)+/m, "");
    const oldFiles = ["patches/", "schematic.yaml"];
    const repositoryFiles = listReusableFiles(new Repository(root), "home", oldFiles);
    const ownPatches = findOwnPatches(root, oldFiles);
    return importFixture(
      { configs: [{ ...config, text }], repositoryFiles, oldFiles, ownPatches },
      root,
    );
  }

  test("is copied if a patch for future nodes has a variable", async () => {
    const { stack } = await importBeside({
      "patches/worker/later.yaml": `machine: { certSANs: ["worker.\${DOMAIN}"] }`,
    });
    expect(stack.patches).toBe("stacks/home/patches");
  });

  test("is used where it is, so that a later edit has an effect", async () => {
    const { root, stack, files, differences } = await importBeside({
      "patches/controller/api.yaml":
        "cluster: { apiServer: { admissionControl: { $$patch: delete } } }",
      "patches/groups/slow/swap.yaml": swappiness,
      "patches/worker/later.yaml": sans("worker.example"),
    });
    expect(differences.size).toBe(0);
    expect(stack).toMatchObject({
      patches: ["patches", "stacks/home/patches"],
      schematic: "schematic.yaml",
    });
    expect([...files.values()].join()).not.toMatch(/swappiness|time\.example|admissionControl/);

    appendFileSync(join(root, "patches/groups/slow/swap.yaml"), "    vm.edited: 1\n");
    const config = (await readImported(root)).configs.get("c1");
    expect(config).toContain("vm.edited");
    expect(config).not.toContain("admissionControl");
  });

  test.each([
    ["is not on the nodes", sans("unused.example")],
    ["would override the stack file", JSON.stringify(install)],
  ])("is copied if a patch %s, and the import says which", async (_, text) => {
    const { stack, files, notes } = await importBeside({ "patches/global/odd.yaml": text });
    expect(stack.patches).toBe("stacks/home/patches");
    expect(files.has("patches/global/time.yaml")).toBe(true);
    expect(notes.join()).toContain("As it is, patches/global/odd.yaml does not fit");
  });
});

test("a second import keeps the comments in the stack's own patches", async () => {
  const { root, configs, pathsWith } = await importWith({ c1: [swappiness], w1: [swappiness] });
  appendFileSync(join(root, "stacks/home", pathsWith("swappiness").join()), "# Measured.\n");
  git(root, "add", "--all");
  const repositoryFiles = listReusableFiles(new Repository(root), "home", []);
  await importFixture({ configs, repositoryFiles }, root);
  expect(git(root, "status", "--short")).not.toMatch(/^.[^ ]/m);
});

test("a schematic keeps its name and comments", async () => {
  const text = "# For Longhorn.\ncustomization: { extraKernelArgs: [quiet] }\n";
  const image = `factory.talos.dev/metal-installer/${parseSchematic("", text).id}:v1.14.1`;
  const { files, stack } = await importFixture({
    configs: [await nodeConfig("c1", "v1.13", { machine: { install: { image } } })],
    repositoryFiles: new Map([
      ["old.yaml", "customization: { extraKernelArgs: [loud] }"],
      ["talos/nuc.yaml", text],
    ]),
  });
  expect([stack.schematic, files.get("nuc.yaml")]).toEqual(["stacks/home/nuc.yaml", text]);
});

test("the items with which a list starts on all nodes are global", async () => {
  const subnets = (...validSubnets: string[]) => [
    { machine: { kubelet: { nodeIP: { validSubnets } } } },
  ];
  const { pathsWith } = await importWith({
    c1: subnets("10.0.0.0/24"),
    w1: subnets("10.0.0.0/24"),
    w2: subnets("10.0.0.0/24", "100.64.0.0/10"),
  });
  expect(["10.0.0.0/24", "100.64.0.0/10"].map(pathsWith)).toEqual([
    ["patches/global/kubernetes.yaml"],
    ["patches/nodes/w2/kubernetes.yaml"],
  ]);
});

test("equal disks do not become a YAML anchor", async () => {
  const disk = [{ machine: { install: { diskSelector: { model: "Small SSD" } } } }];
  const { root } = await importWith({ c1: disk, w1: disk, w2: disk });
  expect(readFileSync(join(root, "Pulumi.home.yaml"), "utf8")).not.toMatch(/[&*]/);
});

describe("an inline manifest", () => {
  const crd = `kind: CustomResourceDefinition\ndescription: |-\n  When it allows a SecretReference:\n${"  * Gateway\n".repeat(100)}`;
  const namespace = "kind: Namespace\n";

  test("that is large gets a file of its own, and its descriptions stay in git", async () => {
    const inlineManifests = [
      { name: "namespace", contents: namespace },
      { name: "crds", contents: crd },
    ];
    const { pathsWith, values } = await importWith({
      c1: [{ cluster: { inlineManifests } }],
      w1: [],
    });
    expect(["kind: Namespace", "SecretReference"].map(pathsWith)).toEqual([
      ["patches/controller/manifest-1-namespace.yaml"],
      ["patches/controller/manifest-2-crds.yaml"],
    ]);
    expect(values.size).toBe(0);
  });

  test("gets a file of its own as a document, too", async () => {
    const manifest = doc("KubeInlineManifestConfig", { name: "crds", manifest: crd });
    const { pathsWith } = await importWith({ c1: [manifest], w1: [] }, {}, "v1.14");
    expect(pathsWith("SecretReference")).toEqual(["patches/controller/manifest-crds.yaml"]);
  });
});
