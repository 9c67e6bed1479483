/** `phoebe import` of a running cluster that talosctl created, with the default CNI. */
import { rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { readStack, type Stack } from "../../lib/config/load.ts";
import { readStackFile } from "../../lib/config/settings.ts";
import { Lab, type LabNode, nodes, root, step, toLoopback } from "./lab.ts";

const declared = nodes("hand", "10.150.0", { controlPlane: 1, workers: 2 });
const allReady = Object.fromEntries(declared.map(({ hostname }) => [hostname, "Ready"]));

function patchesFor({ hostname, role, address, installDisk }: LabNode, image?: string): object[] {
  const hostOctet = address.split(".").at(-1);
  const bond = {
    interface: "bond0",
    dhcp: true,
    bond: { mode: "active-backup", interfaces: ["eth0", "eth1"] },
  };
  const disk = { device: "/dev/nvme0n1", partitions: [{ mountpoint: "/var/mnt/data" }] };
  return [
    {
      machine: {
        // One node uses talosctl's default installer, which has no schematic.
        install: {
          image: hostname === "hand-w2" ? "ghcr.io/siderolabs/installer:v1.14.1" : image,
          disk: installDisk,
        },
        time: { servers: ["time.example"] },
        nodeLabels: { room: hostname },
        network: {
          interfaces: [
            { ...bond, vlans: [{ vlanId: 20, addresses: [`10.20.0.${hostOctet}/24`] }] },
          ],
        },
        ...(role === "worker" ? { disks: [disk] } : {}),
      },
    },
    // Without discovery, the import has to find the other nodes through Kubernetes.
    { machine: { network: { hostname } }, cluster: { discovery: { enabled: false } } },
  ];
}

async function installWithTalosctl(lab: Lab, stack: Stack): Promise<void> {
  const generate = (type: string, ...flags: string[]) =>
    lab.run(
      "talosctl",
      "gen",
      "config",
      stack.clusterName,
      `https://${toLoopback("10.150.0.11")}:6443`,
      "--output-types",
      type,
      "--output",
      "-",
      "--with-secrets",
      join(root, String(stack.secrets)),
      "--talos-version",
      "v1.11",
      "--kubernetes-version",
      stack.kubernetesVersion.slice(1),
      "--with-docs=false",
      "--with-examples=false",
      ...flags,
    );
  writeFileSync(join(lab.folder, "talosconfig.lab"), await generate("talosconfig"), {
    mode: 0o600,
  });
  for (const node of declared) {
    const { hostname, role, address } = node;
    const patches = patchesFor(node, stack.nodes[0]?.installerImage);
    const config = await generate(
      role,
      ...patches.flatMap((patch) => ["--config-patch", JSON.stringify(patch)]),
    );
    const file = join(lab.folder, `${hostname}.yaml`);
    writeFileSync(file, config, { mode: 0o600 });
    await lab.run(
      "talosctl",
      "apply-config",
      "--insecure",
      "--nodes",
      toLoopback(address),
      "--file",
      file,
    );
  }
}

async function bootstrapWithTalosctl(lab: Lab): Promise<void> {
  await expect
    .poll(() => lab.spawn("talosctl", onFirstNode("bootstrap")), { timeout: 60_000 })
    .toMatchObject({ exitCode: 0, all: expect.anything() });
  const kubeconfig = onFirstNode("kubeconfig", "--force", join(lab.folder, "kubeconfig.lab"));
  await expect
    .poll(() => lab.spawn("talosctl", kubeconfig), { timeout: 60_000 })
    .toMatchObject({ exitCode: 0, all: expect.anything() });
  await expect
    .poll(() => lab.nodeStatuses().catch(() => ({})), { timeout: 180_000 })
    .toEqual(allReady);
  await lab.kubectl("create", "configmap", "kept", "--namespace=default");
}

test("a cluster created with talosctl is adopted unchanged", async () => {
  const endpoint = "https://10.150.0.11:6443";
  const lab = await Lab.start("import", { endpoint, nodes: declared });
  const stackFile = ".lab/tests/import/Pulumi.lab.yaml";
  const stack = await readStack(root, stackFile, readStackFile(root, stackFile));

  // Register the schematic, as Image Factory's web form does.
  await fetch(`${stack.imageFactoryUrl}/schematics`, {
    method: "POST",
    body: stack.nodes[0]?.schematic.text,
  });

  await step("creates a cluster with talosctl", async () => {
    await installWithTalosctl(lab, stack);
    await bootstrapWithTalosctl(lab);
  });

  // Leave out the last node, hand-w2: phoebe replaces the default installer image in its config.
  const configs = () =>
    Promise.all(
      declared
        .slice(0, -1)
        .map(({ address }) => lab.talosctl(address, "get", "machineconfig", "--output=json")),
    );
  const boots = async () => (await lab.machines()).map(({ bootID }) => bootID);
  const before = [await boots(), await configs()];

  const deleteStackFiles = () => {
    for (const path of ["Pulumi.hand.yaml", "stacks/hand"])
      rmSync(join(root, path), { recursive: true, force: true });
  };
  deleteStackFiles();
  onTestFinished(deleteStackFiles);
  await step("imports it from the address of one node", async () => {
    const talosconfig = join(lab.folder, "talosconfig.lab");
    const output = await lab.run(
      "phoebe",
      "import",
      toLoopback("10.150.0.11"),
      "--talosconfig",
      talosconfig,
      "--stack",
      "hand",
    );
    expect(output).toContain("3 nodes, 0 differences: the stack reproduces the machine configs");
    // The lab keeps its own secrets, schematic and Image Factory.
    const { secrets, schematic, imageFactoryUrl, ...imported } = readStackFile(
      root,
      "Pulumi.hand.yaml",
    );
    expect(imageFactoryUrl).toBe(stack.imageFactoryUrl);
    expect(imported.talosContract).toBe("v1.11");
    rmSync(join(root, "Pulumi.hand.yaml")); // two stacks cannot have the same secrets
    await lab.configure(imported);
  });
  await step("adopts it", () => lab.up());
  expect([await boots(), await configs()]).toEqual(before);
  expect(await lab.nodeStatuses()).toEqual(allReady);
  expect(
    await lab.kubectl(
      "get",
      "secrets",
      "--all-namespaces",
      "--selector=owner=helm",
      "--output=name",
    ),
    "no release",
  ).toBe("");
  expect(
    await lab.kubectl("get", "configmap", "kept", "--namespace=default", "--output=name"),
  ).toContain("kept");
});

const onFirstNode = (...args: string[]) => [
  ...args,
  "--nodes",
  toLoopback("10.150.0.11"),
  "--endpoints",
  toLoopback("10.150.0.11"),
];
