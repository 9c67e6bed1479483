import { expect, test } from "vitest";
import { readStack } from "../../../../lib/config/load.ts";
import { defaultSettings, project } from "../../../support/project.ts";

function read(patch: string, settings: object = {}, files = {}) {
  const root = project({ "patches/controller/a.yaml": patch, ...files });
  const values = { ...defaultSettings, talosContract: "v1.13", ...settings };
  return readStack(root, "Pulumi.home.yaml", values);
}
const warningsOf = async (...args: Parameters<typeof read>) =>
  (await read(...args)).warnings.join("\n");

const file = (op: string, path: string) =>
  `machine: { files: [{ op: ${op}, path: ${path}, content: a }] }`;

test.each(["/etc/motd", "/variable/a", "/etc/cri/conf.d/30-other.part"])(
  "creating %s is refused, because the node would not boot",
  async (path) => {
    await expect(read(file("create", path))).rejects.toThrow(
      /\[created-file].*controller\/a.yaml/s,
    );
  },
);

test("a misspelled op is refused, because the node would not boot", async () => {
  await expect(read(file("Create", "/var/a"))).rejects.toThrow("must be create, overwrite or");
});

test.each([
  ["create", "/var/a"],
  ["create", "/etc/cri/conf.d/20-customization.part"],
  ["create", "/etc/kubernetes/manifests/a.yaml"],
  ["overwrite", "/etc/nfsmount.conf"],
])("%s %s is accepted", async (op, path) => {
  await expect(read(file(op, path))).resolves.toBeDefined();
});

test("a stack with a sysctl that stops the kubelet does not load", async () => {
  await expect(read('machine: { sysctls: { kernel.panic: "60" } }')).rejects.toThrow(
    /\[kubelet-sysctl].*controller\/a.yaml/s,
  );
});

test("a stack with a flag of etcd that Talos sets itself does not load", async () => {
  await expect(read("cluster: { etcd: { extraArgs: { data-dir: /var/a } } }")).rejects.toThrow(
    /\[etcd-flag].*controller\/a.yaml/s,
  );
});

test("a module gets a warning until the schematic has its extension", async () => {
  const patch = "machine: { kernel: { modules: [{ name: zfs }, { name: nbd }] } }";
  expect((await warningsOf(patch)).match(/kernel module \w+/g)).toEqual(["kernel module zfs"]);
  const schematic = "customization: { systemExtensions: { officialExtensions: [siderolabs/zfs] } }";
  expect(
    await warningsOf(patch, { schematic: "zfs.yaml" }, { "zfs.yaml": schematic }),
  ).not.toContain("kernel module");
});

test("a control plane image that contradicts kubernetesVersion gets a warning", async () => {
  const patch = "cluster: { apiServer: { image: registry.k8s.io/kube-apiserver:v1.36.0 } }";
  expect(await warningsOf(patch)).toContain("pins a control plane image to v1.36.0");
});

test.each([
  ["flannel", false],
  ["none", true],
])("without apps, the CNI %s gets a warning: %s", async (name, isWarned) => {
  const warnings = await warningsOf(`cluster: { network: { cni: { name: ${name} } } }`, {
    apps: undefined,
  });
  expect(warnings.includes("installs no CNI")).toBe(isWarned);
});

const selecting = (match: string) =>
  JSON.stringify({
    apiVersion: "v1alpha1",
    kind: "UnattendedInstallConfig",
    provisioning: { diskSelector: { match } },
  });

test.each([
  ["/dev/nvme0n1", "machine: { install: { disk: /dev/sda } }", true],
  ["/dev/sda", "machine: { install: { diskSelector: { type: ssd } } }", true],
  ["/dev/sda", selecting("disk.rotational"), true],
  ["/dev/sda", selecting('disk.dev_path == "/dev/sda"'), false],
  ["/dev/sda", "machine: { install: { disk: /dev/sda } }", false],
  [{ serial: "0123", size: ">= 1TB" }, "machine: { install: { disk: /dev/sda } }", false],
])(
  "the installDisk %j beside the patch %s gets a warning: %s",
  async (installDisk, patch, isWarned) => {
    const warnings = await warningsOf(patch, {
      nodes: [{ ...defaultSettings.nodes[0], installDisk }],
    });
    expect(warnings.includes("overrides installDisk")).toBe(isWarned);
  },
);

test.each([true, false])(
  "a patch that allows scheduling gets a warning unless the stack file does too: %s",
  async (allowSchedulingOnControlPlanes) => {
    const patch = "cluster: { allowSchedulingOnMasters: true }";
    const warnings = await warningsOf(patch, { allowSchedulingOnControlPlanes });
    expect(warnings.includes("a patch overrides")).toBe(!allowSchedulingOnControlPlanes);
  },
);

test("an extension under machine.install is refused, and the schematic is named", async () => {
  const patch = "machine: { install: { extensions: [{ image: example.org/nut:v1 }] } }";
  const refusal = /\[ignored-extensions].*controller\/a.yaml:.* in own.yaml/s;
  const files = { "own.yaml": "customization: {}" };
  await expect(read(patch, { schematic: "own.yaml" }, files)).rejects.toThrow(refusal);
  await expect(read(patch, { schematic: undefined })).rejects.toThrow("phoebe:schematic");
  await expect(read("machine: { install: { extensions: [] } }")).resolves.toBeDefined();
});
