import { expect, test } from "vitest";
import { stringify } from "yaml";
import { findImageFactory } from "../../../../lib/setup/import/images.ts";
import { readConfigs } from "../../../../lib/setup/import/read.ts";
import { git } from "../../../support/project.ts";
import {
  doc,
  expectFaithfulImport,
  importFixture,
  installer,
  nodeConfig,
  readImported,
} from "./helpers.ts";

const deleted = { $patch: "delete" };
const installedFrom = (image: string) => ({ machine: { install: { image } } });

test("a mix of legacy keys and documents imports, and added workers get no VIP", async () => {
  const patches = [
    { machine: { install: deleted, kubelet: deleted, nodeLabels: deleted } },
    { machine: { network: { interfaces: [{ interface: "eth0", vip: { ip: "10.0.0.8" } }] } } },
    doc("UnattendedInstallConfig", {
      installer: { image: installer() },
      provisioning: { diskSelector: { match: 'disk.model == "X"' } },
    }),
    doc("KubeletConfig", { image: "ghcr.io/siderolabs/kubelet:v1.36.3" }),
    doc("KubeNodeConfig", { labels: { "node-role.kubernetes.io/control-plane": "" } }),
  ];
  const configs = await Promise.all(
    ["c1", "c2"].map((name) => nodeConfig(name, "v1.13", ...patches)),
  );
  // This also adds a worker to the imported stack, and checks that its config has no VIP.
  const { stack } = await expectFaithfulImport({ configs });
  expect(stack).toMatchObject({ talosContract: "v1.13", allowSchedulingOnControlPlanes: true });
});

test("a generated patch has a placeholder instead of the etcd encryption key", async () => {
  const config = await nodeConfig("c1", "v1.14");
  const text = config.text.replace("name: key2", "name: renamed");
  const { files, declared } = await expectFaithfulImport({ configs: [{ ...config, text }] });
  expect(files.get("patches/controller/kubernetes.yaml")).toContain("<secrets.secretbox");
  expect(declared.warnings.join()).not.toContain("secret");
});

test("authorizers keep their order", async () => {
  const node = (content: object) => doc("KubeAuthorizerConfig", { name: "node", ...content });
  const config = await nodeConfig("c1", "v1.14", node(deleted), node({ type: "Node" }));
  const { configs } = await readImported((await importFixture({ configs: [config] })).root);
  expect(configs.get("c1")).toMatch(/type: RBAC.*type: Node/s);
});

test("each import records a node's current platform, SecureBoot and Talos version", async () => {
  const images = [
    installer("metal-installer-secureboot"),
    installer("nocloud-installer", "v1.13.3"),
  ] as const;
  const configs = [
    await nodeConfig("c1", "v1.13", installedFrom(images[0])),
    await nodeConfig("w2", "v1.13", installedFrom(images[1])),
  ];
  const { root, declared, notes } = await expectFaithfulImport({ configs });
  expect(declared.nodes.map((node) => node.installerImage)).toEqual(images);
  expect(notes).toEqual([expect.stringMatching(/^c1: already on Talos v1.14.1/)]);

  git(root, "add", "--all");
  const reported = { talosVersion: "v1.14.2", platform: "hcloud", secureBoot: false };
  await importFixture({ configs: configs.map((config) => ({ ...config, ...reported })) }, root);
  for (const node of (await readImported(root)).nodes)
    expect(node.installerImage).toBe(installer("hcloud-installer", "v1.14.2"));
});

test("one error lists all missing options, and the import succeeds with them", async () => {
  const link = doc("LinkConfig", {
    name: "eth0",
    addresses: [{ address: "10.0.0.11/24" }, { address: "fd00::11/64" }],
  });
  const config = await nodeConfig("c1", "v1.13", link, { machine: { install: deleted } });
  const configs = [{ ...config, address: undefined, platform: "hcloud" }];
  await expect(importFixture({ configs })).rejects.toThrow(
    /\(10.0.0.11, fd00::11\). Add --address c1=.*--install-disk c1=.*--talos-version/s,
  );

  const { root, differences } = await importFixture({
    configs,
    addresses: new Map([["c1", "fd00:0::11"]]),
    installDisks: new Map([["c1", "/dev/vda"]]),
    talosVersion: "v1.14.1",
  });
  expect(differences.size).toBe(0);
  expect((await readImported(root)).nodes).toMatchObject([
    { address: "fd00::11", installDisk: "/dev/vda" },
  ]);
});

test("duplicate nodes, mixed Kubernetes versions and a stale installer are refused", async () => {
  const config = await nodeConfig("c1", "v1.13", installedFrom(installer(undefined, "v1.9.0")));
  const copy = { source: "copy.yaml", text: config.text.replaceAll("v1.36.3", "v1.36.4") };
  await expect(importFixture({ configs: [config, copy] })).rejects.toThrow(
    /copy.yaml are both c1.*v1.36.3 and v1.36.4.*installer is v1.9.0/s,
  );
});

test("an Image Factory's scheme is detected, never assumed", async () => {
  const image = installer().replace("factory.talos.dev", "factory.example:8080");
  const { nodes } = await readConfigs([await nodeConfig("c1", "v1.13", installedFrom(image))]);
  const onlyHttp = async (url: string) => (url.startsWith("http://") ? "" : undefined);
  expect(await findImageFactory(nodes, onlyHttp)).toBe("http://factory.example:8080");
  await expect(findImageFactory(nodes, async () => undefined)).rejects.toThrow("--image-factory");
});

test("the output of talosctl get yields the active config of every node", async () => {
  const { text: spec } = await nodeConfig("c1", "v1.13");
  const resource = (id: string, hostname: string) =>
    stringify({ metadata: { id }, spec: spec.replace("hostname: c1", `hostname: ${hostname}`) });
  const text = [
    resource("persistent", "staged"),
    resource("v1alpha1", "c1"),
    resource("v1alpha1", "c2"),
  ].join("---\n");
  const { nodes } = await readConfigs([{ source: "all.yaml", text }]);
  expect(nodes.map(({ hostname }) => hostname)).toEqual(["c1", "c2"]);
});
