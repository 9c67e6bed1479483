/** Tests the client's reads with answers of which there is no recording. */

import { gzipSync } from "node:zlib";
import { describe, expect, onTestFinished, test, vi } from "vitest";
import { kubeconfigFor } from "../../../../lib/clients/credentials.ts";
import { plainSchematic } from "../../../../lib/clients/talos/api.ts";
import { openGrpc } from "../../../../lib/clients/talos/connection.ts";
import { Code } from "../../../../lib/clients/talos/grpc.ts";
import { type Call, machineConfigs, resources, serve, unary } from "./fake-api.ts";
import { c1, c2, talos } from "./replay.ts";

vi.mock("../../../../lib/clients/talos/connection.ts");

/** Gives every call an empty answer. */
const nothing: Call = {};
const file = (path: string, text: string) => ({
  method: "MachineService.Read",
  request: { path },
  text,
});
const version = (tag: string, arch = "amd64") => unary("Version", { version: { tag, arch } });
const listing = (...responses: object[]) => ({ method: "MachineService.List", responses });
const unknownType = {
  code: Code.PermissionDenied,
  error: 'resource type "A" is not supported',
} as const;

describe("errors", () => {
  test.each([
    "configs",
    "hostname",
    "bootId",
    "services",
    "hasEtcdData",
    "hasKubeletCertificate",
    "etcdMembers",
    "etcdStatus",
    "machineStatus",
    "sandboxImage",
    "maintenanceStage",
    "existingInstallation",
    "partitions",
  ] as const)("%s fails on an empty answer", async (method) => {
    serve(nothing);
    await expect(talos[method](c1)).rejects.toMatchObject({ kind: "unavailable" });
  });

  test.each<[number, string, string]>([
    [Code.Unimplemented, "unknown method", "unsupported"],
    [Code.PermissionDenied, 'resource type "A" is not supported', "unsupported"],
    [Code.PermissionDenied, 'namespace "a" is not supported', "unsupported"],
    [Code.PermissionDenied, "no request forwarding", "unavailable"],
    [Code.PermissionDenied, "not authorized", "forbidden"],
    [Code.InvalidArgument, "invalid", "rejected"],
    [Code.Unavailable, "x509: certificate signed by unknown authority", "untrusted"],
    [Code.Unavailable, "x509: certificate has expired or is not yet valid", "certificate"],
    [Code.Unknown, "etcd: x509: certificate signed by unknown authority", "unavailable"],
  ])("the status %s with %j is %s", async (code, error, kind) => {
    serve({ code, error });
    await expect(talos.machineStatus(c2, c1)).rejects.toMatchObject({ kind });
  });

  test("a forwarded request's error is about the node that is down", async () => {
    const dial = `Error while dialing: dial tcp ${c2}:50000: connect: connection refused`;
    serve({ code: Code.Unavailable, error: `connection error: desc = "transport: ${dial}"` });
    await expect(talos.etcdStatus(c2, c1)).rejects.toMatchObject({
      kind: "unavailable",
      message: `${c2}: connection refused`,
    });
  });
});

describe("what a version of Talos lacks", () => {
  test.each([
    "diagnostics",
    "controllerFailures",
    "controlPlaneContainers",
    "staticPods",
    "serviceStarts",
    "discoveredControlPlane",
    "usesSecureBoot",
    "disks",
    "pendingInstallation",
    "kernelBoot",
    "sandboxImage",
    "hasKubeletCertificate",
    "timeServerError",
  ] as const)("fails %s on a newer Talos", async (method) => {
    serve(
      { code: Code.Unimplemented },
      { method: "State.List", ...unknownType },
      version("v1.99.0"),
    );
    await expect(talos[method](c1)).rejects.toMatchObject({ kind: "unsupported" });
  });

  test("is not assumed of an older Talos that fails in another way", async () => {
    serve({ code: Code.PermissionDenied, error: "not authorized" }, version("v1.13.9"));
    await expect(talos.pendingInstallation(c1)).rejects.toThrow("not authorized");
  });

  test.each([Code.Unimplemented, Code.PermissionDenied] as const)(
    "is unsupported in maintenance mode, where Talos 1.12 answers %s for its version",
    async (code) => {
      const machine = { stage: "maintenance", status: { ready: true, unmetConditions: [] } };
      serve({ code }, resources("machinestatus", { machine }));
      await expect(talos.maintenanceStage(c1)).rejects.toMatchObject({ kind: "unsupported" });
    },
  );
});

describe("a directory", () => {
  const missing = "no such file or directory";

  test.each<[string, Call]>([
    ["it cannot be read", { code: Code.Unknown, error: "lstat /var: permission denied" }],
    [
      "Talos's own socket is missing",
      { code: Code.Unavailable, error: `dial unix machine.sock: connect: ${missing}` },
    ],
    [
      "an entry has vanished",
      listing({ relativeName: "." }, { error: `lstat /var/a: ${missing}` }),
    ],
    ["the listing lacks the directory itself", listing()],
  ])("is neither empty nor absent if %s", async (_, call) => {
    serve(call);
    await expect(talos.listFiles(c1, "/var")).rejects.toMatchObject({ kind: "unavailable" });
  });

  test.each([Code.Unknown, Code.NotFound])(
    "is absent if Talos says so with the status %i",
    async (code) => {
      serve({ code, error: `lstat /opt: ${missing}` });
      expect(await talos.listFiles(c1, "/opt")).toBeUndefined();
    },
  );

  test("has entries with whole names, whose special permissions do not change their types", async () => {
    const setuid = 2 ** 23;
    serve(
      listing(
        { relativeName: "my data", isDir: true },
        { relativeName: "a:b", mode: setuid + 0o755, size: 70 },
      ),
    );
    expect(await talos.listFiles(c1, "/var")).toEqual([
      { name: "my data", type: "directory", bytes: 0 },
      { name: "a:b", type: "file", bytes: 70 },
    ]);
  });
});

describe("etcd", () => {
  test("a learner that never started has no hostname, and an IPv6 address has no brackets", async () => {
    serve(
      unary("EtcdMemberList", {
        members: [{ id: "255", peerUrls: ["https://[fd00::1]:2380"], isLearner: true }],
      }),
    );
    expect(await talos.etcdMembers(c1)).toEqual([
      { id: "00000000000000ff", hostname: "", address: "fd00::1", learner: true },
    ]);
  });

  test("a member's alarm is read, also from etcd 3.5, which has no storage version", async () => {
    serve(
      unary("EtcdStatus", {
        memberStatus: { memberId: "13018658902273666567", errors: ["alarm:NOSPACE "] },
      }),
    );
    expect(await talos.etcdStatus(c1)).toEqual({
      memberId: "b4ab914bb9ffae07",
      errors: "alarm:NOSPACE",
    });
  });

  test("an incomplete member or status is refused", async () => {
    serve(
      unary("EtcdMemberList", { members: [{ id: "1" }] }),
      unary("EtcdStatus", { memberStatus: {} }),
    );
    await expect(talos.etcdMembers(c1)).rejects.toMatchObject({ kind: "unavailable" });
    await expect(talos.etcdStatus(c1)).rejects.toMatchObject({ kind: "unavailable" });
  });
});

test.each([
  ["10:00:55", 55],
  ["09:00:00", undefined],
])("at %s, a check that began to fail at ten has failed for %s seconds", async (now, seconds) => {
  vi.setSystemTime(`2026-01-01T${now}Z`);
  onTestFinished(() => void vi.useRealTimers());
  const events = [{ ts: "2026-01-01T08:00:00Z" }, { ts: "2026-01-01T10:00:00Z" }];
  serve(unary("ServiceList", { services: [{ id: "etcd", health: {}, events: { events } }] }));
  expect((await talos.services(c1))[0]?.failingSeconds).toBe(seconds);
});

test("a node's state has its staged config, and its image's schematic", async () => {
  const metadata = { name: "schematic", version: "abc", extraInfo: "a:\n  b: c\n" };
  serve(
    machineConfigs({ persistent: "staged", v1alpha1: "a" }),
    resources("extensions", { 0: { metadata } }),
    version("v1.14.1"),
  );
  expect(await talos.systemState(c1)).toEqual({
    active: "a",
    persisted: "staged",
    schematicId: "abc",
    reportedSchematic: metadata.extraInfo,
    talosVersion: "v1.14.1",
  });
});

test("a node without extensions or a persisted config has the defaults", async () => {
  serve(nothing, machineConfigs({ v1alpha1: "a" }), version("v1.14.1"));
  expect(await talos.systemState(c1)).toMatchObject({
    persisted: "a",
    schematicId: plainSchematic,
  });
});

test("a node tells its architecture", async () => {
  serve(version("v1.14.1", "arm64"));
  expect(await talos.architecture(c1, "configured")).toBe("arm64");
});

describe("a kubeconfig", () => {
  function serveArchive(text: string, padding = 0): void {
    const tar = Buffer.concat([Buffer.alloc(512), Buffer.from(text), Buffer.alloc(padding)]);
    serve({ responses: [{ bytes: gzipSync(tar).toString("base64") }] });
  }

  test.each([0, 1024])("is taken out of an archive with %i bytes of padding", async (padding) => {
    const credentials = { ca: "a", crt: "b", key: "c" };
    serveArchive(kubeconfigFor("home", "https://home", credentials), padding);
    expect(await talos.api.kubeconfig(c1)).toMatchObject(credentials);
  });

  test("is not quoted if it is damaged", async () => {
    serveArchive("key: [s3cr3t");
    await expect(talos.api.kubeconfig(c1)).rejects.toMatchObject({
      message: `${c1}: its kubeconfig cannot be decoded`,
    });
  });
});

describe("disks", () => {
  test("network volumes and optical drives are not among a node's disks", async () => {
    const disk = { dev_path: "/dev/a", size: 1, pretty_size: "1 B", readonly: false, cdrom: false };
    serve(
      nothing,
      resources("disks", {
        sda: { ...disk, wwid: "a" },
        sdb: { ...disk, serial: "b", bus_path: "/platform/host2/session1" },
        sr0: { ...disk, serial: "c", cdrom: true },
        loop0: disk,
      }),
    );
    expect(Object.keys(await talos.disks(c1))).toEqual(["a"]);
  });

  test.each([
    ["v1.14.8", 'task "upgrade" failed: exit code 1', true],
    ["v1.15.0", 'failed to start "upgrade" task: no such file', true],
    ["v1.15.0", 'failed to pull image "installer:v1.15.0": not found', undefined],
    ["v1.14.7", 'task "upgrade" failed: exit code 1', undefined],
  ])("Talos %s with the installer's error %s has given up: %s", async (tag, cause, hasGivenUp) => {
    const install = { phase: "failed", error: `failed to run installer: ${cause}` };
    serve(resources("unattendedinstallstatuses", { install }), version(tag));
    expect((await talos.pendingInstallation(c1))?.hasGivenUp).toBe(hasGivenUp);
  });

  test("etcd's membership is read without its error, which only a diagnosis quotes", async () => {
    const etcd = { phase: "joining", error: "error getting etcd member list" };
    serve(resources("etcdmembershipstatuses", { etcd }));
    expect(await talos.etcdMembership(c1)).toEqual({ phase: "joining" });
  });

  test("only a Talos before 1.15 may lack etcd's membership", async () => {
    const unknownType = {
      method: "State.List",
      code: Code.PermissionDenied,
      error: 'resource type "EtcdMembershipStatuses.etcd.talos.dev" is not supported',
    };
    serve(unknownType, version("v1.14.9"));
    expect(await talos.etcdMembership(c1)).toBeUndefined();
    serve(unknownType, version("v1.15.0"));
    await expect(talos.etcdMembership(c1)).rejects.toMatchObject({ kind: "unsupported" });
  });

  test("a failed installation's error is returned", async () => {
    serve(
      nothing,
      resources("unattendedinstallstatuses", {
        install: { phase: "failed", error: "no disk matched" },
      }),
    );
    expect(await talos.pendingInstallation(c1)).toEqual({ error: "no disk matched" });
  });

  test.each([
    ["vfat", true],
    ["", false],
  ])("a used disk with the boot filesystem %j is bootable: %s", async (name, bootable) => {
    serve(
      nothing,
      resources("volumestatus", { META: { phase: "ready" } }),
      resources("version", { version: { version: "v1.13.3" } }),
      resources("discoveredvolumes", {
        sda1: { type: "partition", size: 1, partition_label: "EFI", parent: "sda", name },
        sda4: { type: "partition", size: 1, partition_label: "EPHEMERAL", name: "xfs" },
      }),
    );
    expect(await talos.existingInstallation(c1)).toEqual({
      talosVersion: "v1.13.3",
      disk: "sda",
      dataPartition: "sda4",
      bootable,
    });
  });
});

test("a disk's contents include a partition of an MBR, which only the kernel lists", async () => {
  const [disk, partition] = [{ type: "disk" }, { type: "partition" }];
  serve(
    resources("discoveredvolumes", {
      vda: { ...disk, size: 9, name: "gpt" },
      vda1: { ...partition, size: 4, offset: 2, name: "xfs", parent: "vda" },
      vdb: { ...disk, size: 9, name: "" },
    }),
    resources("blockdevices", {
      loop1: disk,
      vda: disk,
      vda1: { ...partition, parent: "vda" },
      vdb: disk,
      vdb1: { ...partition, parent: "vdb" },
    }),
  );
  expect(await talos.diskContents(c1, "maintenance")).toEqual([
    { device: "/dev/vda", format: "gpt", bytes: 9 },
    { device: "/dev/vda1", parent: "/dev/vda", format: "xfs", bytes: 4, offset: 2 },
    { device: "/dev/vdb", format: "", bytes: 9 },
    { device: "/dev/vdb1", parent: "/dev/vdb" },
  ]);
});

test("the kernel's command line comes from its resource, or else from its file", async () => {
  serve(
    nothing,
    resources("cmdline", { cmdline: { cmdline: "quiet" } }),
    resources("securitystate", { securitystate: { secureBoot: false, bootedWithUKI: true } }),
  );
  expect(await talos.kernelBoot(c1)).toEqual({ commandLine: "quiet", bootedWithUki: true });
  serve(nothing, file("/proc/cmdline", "pti=on\n"));
  expect(await talos.kernelBoot(c1)).toEqual({ commandLine: "pti=on", bootedWithUki: false });
});

test("without metadata, the platform comes from kernel arguments, and has no default", async () => {
  serve(nothing, file("/proc/cmdline", "quiet talos.platform=nocloud\n"));
  expect(await talos.platform(c1)).toBe("nocloud");
  serve(nothing);
  await expect(talos.platform(c1)).rejects.toThrow("platform");
});

describe("a machine's identifiers", () => {
  const link = (hardwareAddr: string, permanentAddr: string, kind = "") => ({
    type: "ether",
    kind,
    hardwareAddr,
    permanentAddr,
    linkState: true,
  });
  const [first, second, third] = ["02:00:00:00:00:01", "02:00:00:00:00:02", "02:00:00:00:00:03"];

  test("have each physical interface's own MAC address, even in a bond", async () => {
    serve(
      nothing,
      resources("links", {
        lo: { ...link("00:00:00:00:00:00", ""), type: "loopback" },
        bond0: link(first, "", "bond"),
        eth0: link(first, first),
        eth1: link(first, second),
        usb0: link(third, ""),
        lxc1: link("02:00:00:00:00:09", "", "veth"),
      }),
    );
    expect(await talos.hardwareIds(c1, "configured")).toEqual({ macs: [first, second, third] });
  });

  test("are read without credentials in maintenance mode", async () => {
    serve(
      nothing,
      resources("links", { eth0: link(first, first) }),
      resources("systeminformation", { system: { serialnumber: "S1 ", uuid: "u" } }),
    );
    expect(await talos.hardwareIds(c1, "maintenance")).toMatchObject({ serial: "S1", uuid: "u" });
    expect(vi.mocked(openGrpc).mock.lastCall?.[1].rejectUnauthorized).toBe(false);
  });
});

describe("a node's time servers", () => {
  const error = 'error querying NTP server "a": i/o timeout';
  const method = "TimeService.TimeCheck";
  const silent = (server: string): Call => ({
    method,
    request: { server },
    code: Code.Unknown,
    error,
  });
  const servers = resources("timeservers", { timeservers: { timeServers: ["a", "b"] } });
  const othersAnswer = { method, responses: [{ messages: [{}] }] };

  test("answer if any of them does", async () => {
    serve(servers, othersAnswer, silent("a"));
    expect(await talos.timeServerError(c1)).toBeUndefined();
  });

  test("have an error if none does, even if Talos's default server would answer", async () => {
    serve(servers, othersAnswer, silent("a"), silent("b"));
    expect(await talos.timeServerError(c1)).toBe(error);
  });

  test("are not blamed if the node does not answer", async () => {
    serve(servers, { method, code: Code.Unavailable, error: "connection refused" });
    await expect(talos.timeServerError(c1)).rejects.toThrow("connection refused");
  });
});

describe("line breaks in a node's answer", () => {
  const text = "a\nb";

  test("are removed from resources, messages, the boot ID and a controller's name", async () => {
    serve(
      resources("unattendedinstallstatuses", { status: { error: text } }),
      unary("ServiceList", { services: [{ events: { events: [{ msg: text }] } }] }),
      listing({ relativeName: text }),
      { method: "MachineService.Read", text },
      {
        method: "MachineService.Logs",
        text: `2026-01-01T00:00:00Z ERROR controller failed {"controller": "${text}"}\n`,
      },
    );
    expect(await talos.pendingInstallation(c1)).toEqual({ error: "a b" });
    expect(await talos.services(c1)).toMatchObject([{ lastEvent: "a b" }]);
    expect(await talos.listFiles(c1, "/var")).toMatchObject([{ name: "a b" }]);
    expect(await talos.bootId(c1)).toBe("a b");
    expect(await talos.controllerFailures(c1)).toEqual([]);
  });

  test("are removed from an error", async () => {
    serve({ code: Code.Unknown, error: text });
    await expect(talos.bootId(c1)).rejects.toThrow("a b");
  });

  test("are kept in the machine config and the schematic", async () => {
    const config = "a\nb\u2028c";
    serve(
      machineConfigs({ v1alpha1: config }),
      resources("extensions", { 0: { metadata: { name: "a", version: text, extraInfo: text } } }),
    );
    expect((await talos.configs(c1)).active).toBe(config);
    expect(await talos.api.get(c1, "extensions")).toMatchObject([
      { spec: { metadata: { version: "a b", extraInfo: text } } },
    ]);
  });
});

test("the servers from DHCP are told from those of other sources", async () => {
  serve(
    resources("resolverspecs", {
      "default/resolvers": { dnsServers: ["1.1.1.1"] },
      "dhcp4/eth0/resolvers": { dnsServers: [], nameServers: [{ addr: "192.0.2.1" }] },
      "dhcp6/bond0.20/resolvers": { dnsServers: ["2001:db8::1"], searchDomains: ["lan"] },
    }),
    resources("timeserverspecs", {
      "configuration/timeservers": { timeServers: ["time.example.com"] },
      "dhcp4/eth0/timeservers": { timeServers: ["192.0.2.2"] },
    }),
  );
  expect(await talos.dhcpServers(c1)).toEqual([
    { kind: "name server", address: "192.0.2.1", link: "eth0" },
    { kind: "name server", address: "2001:db8::1", link: "bond0.20" },
    { kind: "search domain", address: "lan", link: "bond0.20" },
    { kind: "time server", address: "192.0.2.2", link: "eth0" },
  ]);
});

test("only the IPv4 default routes of the main table have gateways", async () => {
  const route = { dst: "", gateway: "192.0.2.1", table: "main", outLinkName: "eth0" };
  serve(
    resources("routes", {
      default: route,
      subnet: { ...route, dst: "198.51.100.0/24" },
      v6: { ...route, gateway: "fe80::1" },
      other: { ...route, table: "180" },
    }),
  );
  expect(await talos.gateways(c1)).toEqual([
    { kind: "gateway", address: "192.0.2.1", link: "eth0" },
  ]);
});

test.each([
  [true, ["time.example"]],
  [false, []],
  [undefined, []],
])("with useNTS %s, the NTS servers are %j", async (useNTS, expected) => {
  serve(resources("timeservers", { timeservers: { timeServers: ["time.example"], useNTS } }));
  expect(await talos.ntsServers(c1)).toEqual(expected);
});

test("a list that Go has written as null is empty", async () => {
  const machine = { stage: "running", status: { ready: true, unmetConditions: null } };
  serve(resources("machinestatus", { machine }));
  expect(await talos.machineStatus(c1)).toEqual({ stage: "running", unmetConditions: [] });
});

test("a user's static pod may have any annotations", async () => {
  serve(
    resources("staticpods", {
      a: { metadata: { name: "a", annotations: { port: 80 } } },
      b: { metadata: { name: "b", annotations: null } },
    }),
  );
  expect(await talos.staticPods(c1)).toMatchObject([{ name: "a" }, { name: "b" }]);
});

test("a device's driver is the one in sysfs, and not the one that Talos saw at its boot", async () => {
  const device = (product_id: string, driver?: string) => ({
    class_id: "0x03",
    subclass_id: "0x00",
    vendor_id: "0x10de",
    product_id,
    driver,
  });
  const names = ["nvidia", "nvidia/0000:01:00.0", "nvidia/module", "nouveau", "nouveau/bind"];
  serve(
    resources("pcidevices", {
      "0000:01:00.0": device("0x2684"),
      "0000:02:00.0": device("0x1b80", "nouveau"),
    }),
    {
      ...listing(...names.map((relativeName) => ({ relativeName }))),
      request: { root: "/sys/bus/pci/drivers", recurse: true, recursionDepth: 2 },
    },
  );
  expect(await talos.boundDevices(c1)).toEqual([
    { id: "10de:2684", name: "10de:2684", driver: "nvidia" },
  ]);
});

test("a service's exits count from its last start, as for a new document", async () => {
  const exit = (seconds: number) => ({
    state: "Waiting",
    msg: "Error running it, going to restart forever",
    ts: new Date(1000 * seconds).toISOString(),
  });
  const events = [
    exit(1),
    { state: "Starting" },
    { state: "Waiting", msg: "Waiting for network" },
    exit(70),
    { state: "Running" },
    exit(135),
  ];
  serve(unary("ServiceList", { services: [{ id: "ext-vpn", events: { events } }, { id: "cri" }] }));
  expect(await talos.serviceExits(c1)).toEqual({ "ext-vpn": [70, 135], cri: [] });
});

test("a module's parameter is unknown if the kernel does not show it, but not if the request fails", async () => {
  const path = "/sys/module/i915/parameters/a";
  serve({ code: Code.NotFound, error: `stat ${path}: no such file or directory` });
  expect(await talos.moduleParameter(c1, "i915", "a")).toBeUndefined();
  serve({ code: Code.Unavailable, error: "connection reset" });
  await expect(talos.moduleParameter(c1, "i915", "a")).rejects.toMatchObject({
    kind: "unavailable",
  });
});
