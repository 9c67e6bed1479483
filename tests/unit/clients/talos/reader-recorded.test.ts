/** Tests what the Talos client makes of the answers of real nodes. */

import { describe, expect, test, vi } from "vitest";
import { inspectMachine } from "../../../../cli/init/inspect.ts";
import { plainSchematic } from "../../../../lib/clients/talos/api.ts";
import { findUndeclaredControlPlane } from "../../../../lib/rollout/actions/bootstrap.ts";
import type { Context } from "../../../../lib/rollout/model/context.ts";
import { machineConfigs, printedResources, recordedCalls, resources, serve } from "./fake-api.ts";
import { c1, c2, c3, edited, recorded, talos, w1 } from "./replay.ts";

vi.mock("../../../../lib/clients/talos/connection.ts");

test("the servers from DHCP do not include Talos's defaults", async () => {
  serve(recordedCalls("1.14", "network"));
  expect(await talos.dhcpServers(c1)).toEqual([
    { kind: "name server", address: "10.5.0.1", link: "vec0" },
    { kind: "time server", address: "10.5.0.1", link: "vec0" },
  ]);
});

test("a disk with an MBR looks blank, and only the kernel lists its partition", async () => {
  serve(recordedCalls("1.14", "mbr"));
  const contents = await talos.diskContents(c1, "maintenance");
  expect(contents.filter(({ device }) => device.startsWith("/dev/vdb"))).toEqual([
    expect.objectContaining({ device: "/dev/vdb", format: "" }),
    { device: "/dev/vdb1", parent: "/dev/vdb" },
  ]);
});

describe.each([
  ["1.13", "v1.13.9", "3.6.0"],
  ["1.14", "v1.14.1", "3.7.0"],
])("Talos %s", (minor, talosVersion, storageVersion) => {
  const controlPlane = recordedCalls(minor, "control-plane");
  const etcdService = async () => (await talos.services(c1)).find(({ name }) => name === "etcd");

  test("each etcd member has its own address, not that of the node that answered", async () => {
    serve(controlPlane);
    const members = await talos.etcdMembers(c1);
    const id = expect.stringMatching(/^[0-9a-f]{16}$/);
    expect(members.sort((a, b) => a.hostname.localeCompare(b.hostname))).toEqual([
      { id, hostname: "c1", address: c1, learner: false },
      { id, hostname: "c2", address: c2, learner: false },
    ]);
  });

  test("a healthy member's status has the IDs of the member list", async () => {
    serve(controlPlane);
    const members = await talos.etcdMembers(c1);
    expect(await talos.etcdStatus(c1)).toEqual({
      memberId: members.find(({ address }) => address === c1)?.id,
      leaderId: expect.toBeOneOf(members.map(({ id }) => id)),
      errors: "",
      storageVersion,
    });
  });

  test("without quorum, etcd has no leader, fails its check and lists no members", async () => {
    serve(recordedCalls(minor, "no-quorum"));
    expect(await talos.etcdStatus(c1)).toMatchObject({
      leaderId: undefined,
      errors: "etcdserver: no leader",
    });
    expect(await etcdService()).toMatchObject({ state: "Running", healthy: false, failing: true });
    await expect(talos.etcdMembers(c1)).rejects.toMatchObject({
      kind: "unavailable",
      message: `${c1}: etcdserver: no leader`,
    });
  });

  test.each([
    ["control-plane", true],
    ["worker", false],
  ])("a healthy %s has only healthy services, and etcd: %s", async (role, hasEtcd) => {
    serve(recordedCalls(minor, role));
    const services = await talos.services(c1);
    for (const service of services)
      expect(service).toMatchObject({ state: "Running", healthy: true, failing: false });
    expect(services.some(({ name }) => name === "etcd")).toBe(hasEtcd);
  });

  test("a worker has no methods for etcd", async () => {
    serve(recordedCalls(minor, "worker"));
    await expect(talos.etcdStatus(w1)).rejects.toMatchObject({ kind: "unsupported" });
  });

  test("a node tells its version, and its schematic is an extension", async () => {
    // Machine configs hold secrets, so none is recorded.
    serve(controlPlane, machineConfigs({ v1alpha1: "a" }));
    expect(await talos.systemState(c1)).toMatchObject({
      talosVersion,
      schematicId: plainSchematic,
    });
  });

  test.each([
    ["hostname", "c1"],
    ["platform", "metal"],
    ["usesSecureBoot", false],
    ["hasEtcdData", true],
    ["hasKubeletCertificate", true],
    ["pendingInstallation", undefined],
    ["timeServerError", undefined],
    ["controllerFailures", []],
    ["machineStatus", { stage: "running", unmetConditions: [] }],
    ["sandboxImage", expect.stringContaining("/pause:3.10")],
    ["bootId", expect.stringMatching(/^[0-9a-f-]{36}$/)],
    ["systemDisk", expect.objectContaining({ dev_path: "/dev/vda" })],
    ["kernelBoot", { commandLine: expect.stringContaining("pti=on"), bootedWithUki: false }],
    ["serviceStarts", expect.objectContaining({ kubelet: expect.stringMatching(/:\d\dZ$/) })],
  ] as const)("%s reads a healthy control plane node", async (method, expected) => {
    serve(controlPlane);
    expect(await talos[method](c1)).toEqual(expected);
  });

  test("a listing distinguishes files, links and directories", async () => {
    serve(controlPlane);
    expect(await talos.listFiles(c1, "/var/lib/etcd")).toMatchObject([
      { name: "member", type: "directory" },
    ]);
    const files = (await talos.listFiles(c1, "/var/lib/kubelet/pki")) ?? [];
    expect(Object.fromEntries(files.map(({ name, type }) => [name, type]))).toMatchObject({
      "kubelet.crt": "file",
      "kubelet-client-current.pem": "other",
    });
  });

  test("a directory's size is at least that of its files", async () => {
    serve(controlPlane);
    const files = (await talos.listFiles(c1, "/var/lib/kubelet/pki")) ?? [];
    const total = files.reduce((sum, { type, bytes }) => sum + (type === "file" ? bytes : 0), 0);
    expect(await talos.diskUsage(c1, "/var/lib/kubelet/pki")).toBeGreaterThanOrEqual(total);
  });

  test("a directory that does not exist has no listing", async () => {
    serve(controlPlane);
    expect(await talos.listFiles(c1, "/var/lib/longhorn")).toBeUndefined();
  });

  test("a blank machine is in maintenance mode, and has no installation", async () => {
    serve(recordedCalls(minor, "maintenance"));
    expect(await talos.maintenanceStage(c2)).toBe("maintenance");
    expect(await talos.existingInstallation(c2)).toBeUndefined();
  });

  test("init finds a blank machine's network and its one disk", async () => {
    serve(recordedCalls(minor, "maintenance"), resources("blockdevices"));
    expect(await inspectMachine(talos, c2)).toMatchObject({
      arch: "amd64",
      talosVersion,
      mac: "52:54:00:05:00:0c",
      network: `${c2}/24`,
      gateway: "10.5.0.1",
      nameservers: ["10.5.0.1"],
      disks: [{ dev_path: "/dev/vda", size: 20 * 2 ** 30 }],
      extensions: [],
    });
  });
});

test("before the bootstrap, etcd has no data, and is neither healthy nor failing", async () => {
  serve(recordedCalls("1.13", "before-bootstrap"));
  expect(await talos.hasEtcdData(c1)).toBe(false);
  expect(await talos.hasKubeletCertificate(c1)).toBe(false);
  expect(await talos.services(c1)).toContainEqual(
    expect.objectContaining({ name: "etcd", state: "Preparing", healthy: false, failing: false }),
  );
});

describe("the resources that talosctl printed", () => {
  test("a rebooting node counts as ready, so only its stage shows the reboot", async () => {
    const all = printedResources(recorded("get-machinestatus-one-rebooting"));
    serve({ ...all, responses: all.responses?.slice(1) });
    expect(await talos.machineStatus(c2)).toEqual({ stage: "rebooting", unmetConditions: [] });
  });

  test("the booted image's schematic is read as a document", async () => {
    serve(
      recordedCalls("1.14", "maintenance"),
      printedResources(recorded("maintenance-get-extensions")),
      resources("blockdevices"),
    );
    expect((await inspectMachine(talos, c2)).image).toEqual({ customization: {} });
  });

  test.each([
    [
      "get-machinestatus-booting",
      c3,
      "booting",
      { services: "kubelet not healthy", nodeReady: 'node "c3" is not ready' },
    ],
    [
      "get-machinestatus-pod-pending",
      c2,
      "running",
      { staticPods: "kube-system/kube-apiserver-c2 pending" },
    ],
    [
      "get-machinestatus-no-static-pods",
      c3,
      "running",
      { nodeReady: 'node "c3" status is not available yet' },
    ],
  ])("%s says why the node is not ready", async (name, address, stage, reasons) => {
    serve(printedResources(recorded(name)));
    const unmetConditions = Object.entries(reasons).map(([name, reason]) => ({ name, reason }));
    expect(await talos.machineStatus(address)).toEqual({ stage, unmetConditions });
  });

  test("a partition is known by its own UUID rather than its filesystem's", async () => {
    const partition =
      '"name": "xfs", "parent": "sda", "uuid": "a", "partition_uuid": "b", "partition_label": "c"';
    serve(
      printedResources(
        edited(recorded("maintenance-get-discoveredvolumes"), '"name": "squashfs"', partition),
      ),
      resources("blockdevices", {}),
    );
    expect(await talos.diskContents(c3, "maintenance")).toMatchObject([
      { parent: "/dev/sda", label: "c", format: "xfs", uuid: "b", bytes: 178651136 },
      { device: "/dev/ubda", parent: undefined, format: "" },
    ]);
  });

  test("loop devices are not among its disks", async () => {
    serve(printedResources(recorded("get-disks")));
    expect(await talos.disks(c3)).toEqual({ "UML-ubda": expect.stringContaining("/dev/ubda") });
  });

  test("directories and overlays are not among its partitions", async () => {
    serve(printedResources(recorded("get-volumestatus")));
    expect(await talos.partitions(c3)).toEqual([
      { label: "EPHEMERAL", device: "/dev/ubda6", mountPath: "/var" },
      { label: "META", device: "/dev/ubda4" },
      { label: "STATE", device: "/dev/ubda5", mountPath: "/system/state" },
    ]);
  });

  test.each([
    ["LOG", "/var/log"],
    ["ETCD", "/var/lib/etcd"],
  ])("a partition for %s is mounted at %s, below its parent volume", async (label, mountPath) => {
    const spec = new RegExp(`"id": "${label}".*?"spec": \\{`, "s");
    serve(
      printedResources(edited(recorded("get-volumestatus"), spec, '$& "location": "/dev/ubda7",')),
    );
    expect(await talos.partitions(c3)).toContainEqual({ label, device: "/dev/ubda7", mountPath });
  });

  test("its static pods have the versions of their configs and secrets", async () => {
    serve(printedResources(recorded("get-staticpods")));
    const versions = { "talos.dev/config-version": "1", "talos.dev/secrets-version": "1" };
    const namespace = "kube-system";
    expect(await talos.staticPods(c3)).toEqual([
      {
        namespace,
        name: "kube-apiserver",
        versions: { ...versions, "talos.dev/config-file-version": "1111" },
      },
      { namespace, name: "kube-controller-manager", versions },
      { namespace, name: "kube-scheduler", versions },
    ]);
  });

  test("the control plane that it discovered has no worker, and has the virtual IP", async () => {
    serve(printedResources(recorded("get-members")));
    expect(await talos.discoveredControlPlane(c3)).toEqual([
      { hostname: "c1", addresses: ["10.5.0.10", c1] },
      { hostname: "c2", addresses: [c2] },
      { hostname: "c3", addresses: [c3] },
    ]);
  });

  test("an undeclared node that it discovered is not named by the virtual IP alone", async () => {
    serve(printedResources(recorded("get-members-stale-identity")));
    const nodes = [{ hostname: "c1", address: c1, role: "controlplane" as const }];
    const context = { talos, cluster: { controlPlane: nodes } } as unknown as Context;
    expect(await findUndeclaredControlPlane(context, nodes)).toEqual([
      `c2 (${c2})`,
      `c3 (10.5.0.10, ${c3})`,
    ]);
  });

  test.each([
    ["get-unattendedinstallstatuses-installing", w1, {}],
    ["get-unattendedinstallstatuses-waiting", c2, {}],
    ["get-unattendedinstallstatuses", c3, undefined],
  ])("an installation is pending until the reboot after it: %s", async (name, address, pending) => {
    serve(printedResources(recorded(name)));
    expect(await talos.pendingInstallation(address)).toEqual(pending);
  });
});
