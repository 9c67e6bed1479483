/** Tests what the Talos client makes of the answers of real nodes. */

import { describe, expect, test, vi } from "vitest";
import { inspectMachine } from "../../../../cli/init/inspect.ts";
import { argv } from "../../../../lib/clients/arguments.ts";
import { requiresClientCertificate } from "../../../../lib/clients/net/sockets.ts";
import { plainSchematic } from "../../../../lib/clients/talos/api.ts";
import { findUndeclaredControlPlane } from "../../../../lib/rollout/actions/bootstrap.ts";
import type { Context } from "../../../../lib/rollout/model/context.ts";
import { c1, c2, c3, edited, recorded, replay, talos, to, w1 } from "./replay.ts";

vi.mock("node:child_process");
vi.mock("../../../../lib/clients/net/sockets.ts");

const controlPlane = [c1, c2, c3];
const [id1, id2, id3] = ["dd6725e3112e133a", "c1d8ba711d7c0afa", "b4ab914bb9ffae07"];

describe("etcd members", () => {
  test("each member has its own address, not that of the node that answered", async () => {
    replay(recorded("etcd-members-three"));
    expect(await talos.etcdMembers(c3)).toEqual([
      { id: id3, hostname: "c3", address: c3, learner: false },
      { id: id2, hostname: "c2", address: c2, learner: false },
      { id: id1, hostname: "c1", address: c1, learner: false },
    ]);
  });

  test.each([
    ["the heading's", `${c3}   ${id2}              https://${c2}:2380${" ".repeat(28)}true`],
    ["other", `${c3}   ${id2}      https://${c2}:2380      true`],
  ])("a learner that never started has no hostname, with %s column widths", async (_, row) => {
    replay(edited(recorded("etcd-members-three"), /.* c2 .*/, row));
    expect((await talos.etcdMembers(c3))[1]).toEqual({
      id: id2,
      hostname: "",
      address: c2,
      learner: true,
    });
  });

  test("an IPv6 address has no brackets", async () => {
    replay(edited(recorded("etcd-members-three"), `${c3}:2380`, "[fd00::1]:2380"));
    expect((await talos.etcdMembers(c3))[0]?.address).toBe("fd00::1");
  });

  test("without quorum, the empty table is a failure", async () => {
    replay(recorded("etcd-members-no-quorum"));
    await expect(talos.etcdMembers(c1)).rejects.toMatchObject({
      kind: "unavailable",
      message: `error from node ${c1}: etcdserver: no leader`,
    });
  });
});

describe("etcd status", () => {
  const ledBy = (leaderId: string) =>
    [id1, id2, id3].map((memberId) => ({
      memberId,
      leaderId,
      errors: "",
      storageVersion: "3.7.0",
    }));

  test.each([
    ["etcd-status-three", id1],
    ["etcd-status-one-rebooting", id2],
    ["etcd-status-one-slow", id1],
  ])("%s has healthy members, in the order of the request", async (name, leaderId) => {
    replay(recorded(name));
    expect(await talos.etcdStatuses(controlPlane, c1)).toEqual(ledBy(leaderId));
  });

  test.each([
    ["a storage version", "3.7.1   3.7.0   ", "3.7.0"],
    ["no storage version, as in etcd 3.5", "3.5.21      ", undefined],
  ])("a late member's alarm is read with %s", async (_, versions, storageVersion) => {
    const errors = "memberID:13018658415233707527  alarm:NOSPACE";
    replay(
      edited(recorded("etcd-status-one-slow"), "3.7.1   3.7.0   \n", `${versions}${errors}\n`),
    );
    expect((await talos.etcdStatuses(controlPlane, c1))[2]).toEqual({
      memberId: id3,
      leaderId: id1,
      errors,
      storageVersion,
    });
  });

  test("a row that lacks a cell is refused", async () => {
    replay(edited(recorded("etcd-status-three"), "2.2 MB", ""));
    await expect(talos.etcdStatuses(controlPlane, c1)).rejects.toThrow("unknown format");
  });

  test("a member without quorum has no leader", async () => {
    replay(recorded("etcd-status-no-quorum"));
    expect(await talos.etcdStatuses([c1], c1)).toEqual([
      {
        memberId: id1,
        leaderId: undefined,
        errors: "etcdserver: no leader",
        storageVersion: "3.7.0",
      },
    ]);
  });

  test("a member that is down fails the request, and is named", async () => {
    replay(recorded("etcd-status-one-down"));
    await expect(talos.etcdStatuses(controlPlane, c1)).rejects.toMatchObject({
      kind: "unavailable",
      message: expect.stringContaining(`error from node ${c2}`),
    });
  });
});

describe("services", () => {
  const healthy = { state: "Running", healthy: true, failing: false };
  const common = "apid auditd containerd cri kubelet machined sandboxd syslogd udevd".split(" ");

  test.each([
    ["service", c3, [...common, "etcd", "trustd"]],
    ["service-worker", w1, common],
    // The health check has not noticed the lost quorum yet.
    ["service-no-quorum", c1, [...common, "etcd", "trustd"]],
  ])("%s has only healthy services", async (name, address, names) => {
    replay(recorded(name));
    expect(await talos.services(address)).toMatchObject(
      names.toSorted().map((name) => ({ name, ...healthy })),
    );
  });

  test("the second line of an event, which talosctl 1.13 prints, is no service", async () => {
    // Such a line also ends the alignment of the columns.
    const rest = `\nsecond line\n${w1}   udevd   Running   OK   2m42s ago   Started\n`;
    replay(edited(recorded("service-worker"), /\n.* udevd .*\n/, rest));
    expect(await talos.services(w1)).toMatchObject(common.map((name) => ({ name, ...healthy })));
  });

  test.each([
    [
      "service-etcd-failing",
      c1,
      { state: "Running", healthy: false, failing: true, failingSeconds: 55 },
    ],
    ["service-etcd-preparing", c2, { state: "Preparing", healthy: false, failing: false }],
  ])("%s has an etcd that is not healthy", async (name, address, etcd) => {
    replay(recorded(name));
    expect(await talos.services(address)).toContainEqual(
      expect.objectContaining({ name: "etcd", ...etcd }),
    );
  });
});

describe("machine status", () => {
  test.each([
    ["get-machinestatus-three", ["running", "running", "running"]],
    // Talos calls a rebooting node ready, so only the stage shows it.
    ["get-machinestatus-one-rebooting", ["running", "rebooting", "running"]],
  ])("%s has the stages %j", async (name, stages) => {
    replay(recorded(name));
    expect(await talos.machineStatuses(controlPlane, c1)).toEqual(
      stages.map((stage) => ({ stage, unmetConditions: [] })),
    );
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
    replay(recorded(name));
    const unmetConditions = Object.entries(reasons).map(([name, reason]) => ({ name, reason }));
    expect(await talos.machineStatuses([address])).toEqual([{ stage, unmetConditions }]);
  });

  test("a node that is down fails the request, and is named", async () => {
    replay(recorded("get-machinestatus-one-down"));
    await expect(talos.machineStatuses(controlPlane, c1)).rejects.toMatchObject({
      kind: "unavailable",
      message: `${c2}: error getting server version: connection refused`,
    });
  });
});

describe("a configured node", () => {
  test("its Talos version is the server's, and its schematic is an extension", async () => {
    // Machine configs hold secrets, so none is recorded.
    const configs = controlPlane.map((node) => ({ metadata: { id: "v1alpha1" }, node, spec: "a" }));
    replay(recorded("version-three"), recorded("get-extensions-three"), {
      command: `get machineconfig -o json --nodes ${controlPlane} --endpoints ${c1}`,
      stdout: configs.map((config) => `${JSON.stringify(config, null, 4)}\n`).join(""),
    });
    expect(await talos.systemStates(controlPlane)).toMatchObject(
      controlPlane.map(() => ({ talosVersion: "v1.14.7", schematicId: plainSchematic })),
    );
  });

  test.each([
    ["hostname", "get-hostname", "c3"],
    ["platform", "get-platformmetadata", "metal"],
    ["usesSecureBoot", "get-securitystate", false],
    ["hasEtcdData", "list-etcd", true],
    ["hasKubeletCertificate", "list-kubelet-pki", true],
  ] as const)("%s reads %s as %j", async (method, name, expected) => {
    replay(recorded(name));
    expect(await talos[method](c3)).toBe(expected);
  });

  test("etcd has no data if its directory has no entry", async () => {
    replay(edited(recorded("list-etcd"), "member\n", ""));
    expect(await talos.hasEtcdData(c3)).toBe(false);
  });

  test("a partition is known by its own UUID rather than its filesystem's", async () => {
    const partition =
      '"name": "xfs", "parent": "sda", "uuid": "a", "partition_uuid": "b", "partition_label": "c"';
    replay(edited(recorded("maintenance-get-discoveredvolumes"), '"name": "squashfs"', partition));
    expect(await talos.diskContents(c3, "maintenance")).toMatchObject([
      { parent: "/dev/sda", label: "c", format: "xfs", uuid: "b", bytes: 178651136 },
      { device: "/dev/ubda", parent: undefined, format: "" },
    ]);
  });

  test("a long listing gives whole names, types and sizes", async () => {
    const stdout = [
      "NODE   MODE   UID   GID   SIZE(B)   LASTMOD   LABEL   NAME",
      `${c3}   drwxr-xr-x    0   0   42   Dec 26 07:46:02     system_u:object_r:ephemeral_t:s0   .`,
      `${c3}   dtrwxrwxrwx   0   0   6    Jan  2 2001 15:04                                  my data`,
      `${c3}   urwxr-xr-x    0   0   70   Jan  2 15:04:05                                    a:b`,
      `${c3}   Lrwxrwxrwx    0   0   4    Dec 26 07:46:02     system_u:object_r:run_t:s0   run -> /run`,
    ].join("\n");
    replay({ command: to(c3, "list --long /var"), stdout });
    expect(await talos.listFiles(c3, "/var")).toEqual([
      { name: "my data", type: "directory", bytes: 6 },
      { name: "a:b", type: "file", bytes: 70 },
      { name: "run -> /run", type: "other", bytes: 4 },
    ]);
  });

  test.each(["", "NAME\n.\n"])("the listing %j is not an empty directory", async (stdout) => {
    replay({ command: to(c3, "list --long /var"), stdout });
    await expect(talos.listFiles(c3, "/var")).rejects.toMatchObject({ kind: "unavailable" });
  });

  test("a directory that does not exist has no listing", async () => {
    replay(recorded("list-missing", to(c3, "list --long /var/lib/longhorn")));
    expect(await talos.listFiles(c3, "/var/lib/longhorn")).toBeUndefined();
  });

  test.each([
    ["1.14", "SIZE   NAME\n4096   .\n"],
    ["1.13", `NODE        SIZE   NAME\n${c3}   4096   .\n`],
  ])("a directory's size is read from talosctl %s", async (_, stdout) => {
    replay({ command: to(c3, "usage --all /var/data"), stdout });
    expect(await talos.diskUsage(c3, "/var/data")).toBe(4096);
  });

  test("loop devices are not among its disks", async () => {
    replay(recorded("get-disks"));
    expect(await talos.disks(c3)).toEqual({ "UML-ubda": expect.stringContaining("/dev/ubda") });
  });

  test("directories and overlays are not among its partitions", async () => {
    replay(recorded("get-volumestatus"));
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
    replay(edited(recorded("get-volumestatus"), spec, '$& "location": "/dev/ubda7",'));
    expect(await talos.partitions(c3)).toContainEqual({ label, device: "/dev/ubda7", mountPath });
  });

  test("its static pods have the versions of their configs and secrets", async () => {
    replay(recorded("get-staticpods"));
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
    replay(recorded("get-members"));
    expect(await talos.discoveredControlPlane(c3)).toEqual([
      { hostname: "c1", addresses: ["10.5.0.10", c1] },
      { hostname: "c2", addresses: [c2] },
      { hostname: "c3", addresses: [c3] },
    ]);
  });

  test("an undeclared node that it discovered is not named by the virtual IP alone", async () => {
    replay(recorded("get-members-stale-identity", to(c1, "get members -o json")));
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
    replay(recorded(name));
    expect(await talos.pendingInstallation(address)).toEqual(pending);
  });
});

describe("a machine in maintenance mode", () => {
  const inMaintenance = (command: string) => `${command} --nodes ${c3} --insecure`;

  test("its stage is read without credentials", async () => {
    replay(recorded("maintenance-get-machinestatus"));
    expect(await talos.maintenanceStage(c3)).toBe("maintenance");
  });

  test("without a META partition it has no installation", async () => {
    // The recording lists all volumes, with META first.
    const all = recorded(
      "maintenance-get-volumestatus",
      inMaintenance("get volumestatus META -o json"),
    );
    replay(edited(all, /(?<=^\}\n).*/ms, ""));
    expect(await talos.existingInstallation(c3)).toBeUndefined();
  });

  test("init finds its network and its one disk", async () => {
    const types = "version disks discoveredvolumes links addresses routes resolvers extensions";
    // The recorded machine has neither SMBIOS nor PCI. The last two were not recorded.
    const absent =
      "systeminformation processors memorymodules pcidevices securitystate platformmetadata";
    replay(
      recorded("maintenance-version"),
      ...types.split(" ").map((type) => recorded(`maintenance-get-${type}`)),
      ...absent
        .split(" ")
        .map((type) => ({ command: inMaintenance(`get ${type} -o json`), stdout: "" })),
    );
    expect(await inspectMachine(talos, c3, "v1.14")).toMatchObject({
      arch: "amd64",
      talosVersion: "v1.14.1",
      mac: "52:54:00:05:00:0d",
      network: `${c3}/24`,
      gateway: "10.5.0.1",
      nameservers: ["10.5.0.1"],
      disks: [{ dev_path: "/dev/ubda", size: 15032385536, volumes: [{ id: "ubda", name: "" }] }],
      image: { customization: {} },
      extensions: [],
    });
  });
});

describe("failures", () => {
  test.each([
    ["read-refused", w1, "error reading file: connection refused"],
    ["read-machined-gone", c3, expect.stringContaining("machine.sock")],
  ])("%s may be retried", async (name, address, message) => {
    replay(recorded(name));
    await expect(talos.bootId(address)).rejects.toMatchObject({ kind: "unavailable", message });
  });

  test("a directory is not empty because Talos's own socket is missing", async () => {
    replay(recorded("read-machined-gone", to(c3, "list --long /var/lib/rook")));
    await expect(talos.listFiles(c3, "/var/lib/rook")).rejects.toMatchObject({
      kind: "unavailable",
    });
  });

  test("a directory is not empty because one of its entries has vanished", async () => {
    const file = "/var/lib/kubelet/pki/a";
    const stderr = `${c3}: error reading file ${file}: lstat ${file}: no such file or directory\n`;
    replay({ ...recorded("list-kubelet-pki"), stderr, exitCode: 1 });
    await expect(talos.hasKubeletCertificate(c3)).rejects.toMatchObject({ kind: "unavailable" });
  });

  test("an unreachable node fails, although talosctl prints its own version", async () => {
    replay(recorded("unreachable"));
    await expect(talos.call("10.5.0.99", argv`version`)).rejects.toMatchObject({
      kind: "unavailable",
      message: "error getting version from node 10.5.0.99: no route to host",
    });
  });

  test("a machine in maintenance mode is untrusted when asked with credentials", async () => {
    replay(recorded("maintenance-with-credentials", to(c3, "get machinestatus -o json")));
    await expect(talos.machineStatuses([c3])).rejects.toMatchObject({ kind: "untrusted" });
  });

  test.each([
    [true, "untrusted"],
    [false, "unavailable"],
  ])("a broken pipe, if a client certificate is required (%s), is %s", async (isRequired, kind) => {
    vi.mocked(requiresClientCertificate).mockResolvedValue(isRequired);
    const command = `get machinestatus -o json --nodes ${c1} --insecure`;
    replay(recorded("configured-asked-insecure", command));
    await expect(talos.maintenanceStage(c1)).rejects.toMatchObject({ kind });
  });
});

describe("commands that real nodes accepted", () => {
  const image = `factory.talos.dev/metal-installer/${plainSchematic}:v1.14.8`;
  const snapshot = { path: "backups/home-20261226T083157Z-by-hand.db", hasChecksum: true };

  test.each([
    ["apply-config-try", () => talos.applyConfig(w1, "", { mode: "try", timeoutSeconds: 60 })],
    ["image-pull", () => talos.pullImage(w1, { reference: image, namespace: "system" })],
    ["upgrade", () => talos.upgrade(w1, image, { kexec: false, force: false })],
    ["bootstrap-recover", () => talos.bootstrap(c1, snapshot)],
    [
      "etcd-snapshot",
      () => talos.snapshotEtcd(c1, "backups/home-20261226T075908Z-by-hand.db.7192"),
    ],
  ])("%s is sent as recorded, and succeeds", async (name, send) => {
    replay(recorded(name));
    await expect(send()).resolves.toBeUndefined();
  });
});
