/** A cluster that talosctl made, with Talos's own network, is imported and taken over as it runs. */
import { rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { readStack, readStackFile } from "../../config/load.ts";
import { Lab, nodes, root, step, toLoopback } from "./lab.ts";

test("a cluster created with talosctl is adopted without changes or reboots, then upgraded", async () => {
  const declared = nodes("hand", "10.150.0", 3, 2);
  const allReady = Object.fromEntries(declared.map(({ hostname }) => [hostname, "Ready"]));
  const endpoint = "https://10.150.0.11:6443";
  const lab = await Lab.start("takeover", { endpoint, nodes: declared });
  const stackFile = ".lab/tests/takeover/Pulumi.lab.yaml";
  const stack = await readStack(root, stackFile, readStackFile(root, stackFile));
  const image = stack.nodes[0]?.installerImage;
  // As Image Factory's form does.
  await fetch(`${stack.imageFactoryUrl}/schematics`, {
    method: "POST",
    body: stack.nodes[0]?.schematic.text,
  });

  await step("made by talosctl", async () => {
    const generate = (type: string, ...more: string[]) =>
      lab.run(
        "talosctl",
        ...[
          "gen",
          "config",
          stack.clusterName,
          `https://${toLoopback("10.150.0.11")}:6443`,
          "--output-types",
          type,
          "--output",
          "-",
        ],
        ...["--with-secrets", join(root, String(stack.secrets)), "--talos-version", "v1.11"],
        ...[
          "--kubernetes-version",
          stack.kubernetesVersion.slice(1),
          "--with-docs=false",
          "--with-examples=false",
          ...more,
        ],
      );
    writeFileSync(join(lab.folder, "talosconfig.lab"), await generate("talosconfig"), {
      mode: 0o600,
    });
    for (const { hostname, role, address, installDisk } of declared) {
      const own = address.split(".").at(-1);
      const bond = {
        interface: "bond0",
        dhcp: true,
        bond: { mode: "active-backup", interfaces: ["eth0", "eth1"] },
      };
      const disk = { device: "/dev/nvme0n1", partitions: [{ mountpoint: "/var/mnt/data" }] };
      const patches = [
        {
          machine: {
            // Sidero Labs' own installer is what talosctl names, too. It has no schematic.
            install: {
              image: hostname === "hand-w2" ? "ghcr.io/siderolabs/installer:v1.14.1" : image,
              disk: installDisk,
            },
            time: { servers: ["time.example"] },
            nodeLabels: { room: hostname },
            network: {
              interfaces: [{ ...bond, vlans: [{ vlanId: 20, addresses: [`10.20.0.${own}/24`] }] }],
            },
            ...(role === "worker" ? { disks: [disk] } : {}),
          },
        },
        // Without discovery, the import has to find the other nodes through Kubernetes and etcd.
        { machine: { network: { hostname } }, cluster: { discovery: { enabled: false } } },
      ];
      const made = await generate(
        role,
        ...patches.flatMap((patch) => ["--config-patch", JSON.stringify(patch)]),
      );
      const file = join(lab.folder, `${hostname}.yaml`);
      writeFileSync(file, made, { mode: 0o600 });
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
    await expect
      .poll(() => lab.spawn("talosctl", at("bootstrap")), { timeout: 60_000 })
      .toMatchObject({ exitCode: 0, all: expect.anything() });
    const kubeconfig = at("kubeconfig", "--force", join(lab.folder, "kubeconfig.lab"));
    await expect
      .poll(() => lab.spawn("talosctl", kubeconfig), { timeout: 60_000 })
      .toMatchObject({ exitCode: 0, all: expect.anything() });
    await expect
      .poll(() => lab.nodeStatuses().catch(() => ({})), { timeout: 180_000 })
      .toEqual(allReady);
    await lab.kubectl("create", "configmap", "kept", "--namespace=default");
  });

  const configs = () =>
    Promise.all(
      declared
        .slice(0, -1)
        .map(({ address }) => lab.talosctl(address, "get", "machineconfig", "--output=json")),
    );
  const boots = async () => (await lab.machines()).map(({ bootID }) => bootID);
  const before = [await boots(), await configs()];

  const forget = () => {
    for (const path of ["Pulumi.hand.yaml", "stacks/hand"])
      rmSync(join(root, path), { recursive: true, force: true });
  };
  forget();
  onTestFinished(forget);
  await step("imported from the address of one node", async () => {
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
    expect(output).toContain("5 nodes, 0 differences: the stack reproduces the machine configs");
    // The lab has its own place for secrets and images.
    const { secrets, schematic, imageFactoryUrl, ...imported } = readStackFile(
      root,
      "Pulumi.hand.yaml",
    );
    expect(imageFactoryUrl).toBe(stack.imageFactoryUrl);
    expect(imported.talosContract).toBe("v1.11");
    rmSync(join(root, "Pulumi.hand.yaml")); // two stacks cannot have the same secrets
    await lab.configure(imported);
  });
  await step("adopted", () => lab.up());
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
  await lab.expectNoChanges();

  await step("upgraded", async () => {
    // The Talos plugin would drop this key.
    writeFileSync(
      join(root, "stacks/hand/schematic.yaml"),
      "customization: { secureboot: { enrollKeys: force } }",
    );
    await lab.configure({ talosVersion: "v1.14.2", schematic: "stacks/hand/schematic.yaml" });
    await lab.up();
    expect((await lab.machines()).map(({ talosVersion }) => talosVersion)).toEqual(
      declared.map(() => "v1.14.2"),
    );
    expect(await lab.nodeStatuses()).toEqual(allReady);
  });
});

const at = (...args: string[]) => [
  ...args,
  "--nodes",
  toLoopback("10.150.0.11"),
  "--endpoints",
  toLoopback("10.150.0.11"),
];
