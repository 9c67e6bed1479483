/**
 * Tests the arguments that the client passes to talosctl, and how it parses output of which there
 * is no recording. `talosctl-recorded.test.ts` has the answers of real nodes.
 */

import { describe, expect, test, vi } from "vitest";
import { ProgramError, runProgram } from "../../../../lib/clients/process.ts";
import { type ApplyOptions, plainSchematic } from "../../../../lib/clients/talos/api.ts";
import { Talosctl } from "../../../../lib/clients/talos/talosctl.ts";
import { systemPartitionsOf } from "../../../../lib/operations/wipe.ts";

vi.mock("../../../../lib/clients/process.ts", async (original) => ({
  ...(await original<object>()),
  runProgram: vi.fn(),
}));

const talos = new Talosctl({ ca: "ca", crt: "crt", key: "s3cr3t-key" });
const [c1, c2] = ["192.0.2.1", "192.0.2.2"];

/** Mocks talosctl's output or error by command prefix. Other commands print nothing. */
function mockTalosctl(answers: Record<string, string | Error> = {}): void {
  vi.mocked(runProgram).mockImplementation(async (_, args, options) => {
    const [, output = ""] =
      Object.entries(answers).find(([prefix]) => args.join(" ").startsWith(prefix)) ?? [];
    if (output instanceof Error) throw output;
    for (const line of output.split("\n")) options?.onLine?.(line);
    return output;
  });
}

const failWith = (message: string) => mockTalosctl({ "": new ProgramError(message) });
const lastCommand = () => vi.mocked(runProgram).mock.lastCall?.[1].join(" ");
const resources = (specs: Record<string, unknown>, node = c1) =>
  Object.entries(specs)
    .map(([id, spec]) => `${JSON.stringify({ metadata: { id }, node, spec }, null, 4)}\n`)
    .join("");

describe("commands that change a node", () => {
  const upgrade = {
    from: "v1.35.1",
    to: "v1.36.0",
    repositories: { "kube-apiserver": "mirror/api" },
  };

  test("a Kubernetes upgrade prunes no manifest, and keeps kubelets and registries", async () => {
    mockTalosctl();
    await talos.upgradeKubernetes(c1, { ...upgrade, onProgress() {} });
    for (const flag of [
      "--manifests-no-prune",
      "--upgrade-kubelet=false",
      "--apiserver-image=mirror/api",
    ])
      expect(lastCommand()?.split(" ")).toContain(flag);
  });

  test("a pull fails as unsupported on a Talos that lacks talosctl's image API", async () => {
    failWith("rpc error: code = Unimplemented desc = unknown service machine.ImageService");
    await expect(
      talos.pullImage(c1, { reference: "a:v1", namespace: "system" }),
    ).rejects.toMatchObject({ kind: "unsupported" });
  });

  test("a Kubernetes upgrade logs its progress, but no manifest", async () => {
    const onProgress = vi.fn();
    mockTalosctl({
      "": "updating manifests\n < configured Secret/bootstrap-token-abc\n data:\n+  a: b",
    });
    await talos.upgradeKubernetes(c1, { ...upgrade, onProgress });
    expect(onProgress.mock.calls).toEqual([["updating manifests"]]);
  });

  test.each<[string, ApplyOptions]>([
    ["--insecure", { mode: "maintenance" }],
    ["--dry-run --mode=staged", { mode: "staged", dryRun: true }],
    ["--timeout=60s --mode=try", { mode: "try", timeoutSeconds: 60 }],
    ["/dev/stdin --mode=no-reboot", { mode: "no-reboot" }],
  ])("a config is applied with %s, and no secret is an argument", async (flags, options) => {
    mockTalosctl({ "": "a diff with secrets" });
    expect(await talos.applyConfig(c1, "s3cr3t-config", options)).toBeUndefined();
    expect(lastCommand()).toContain(flags);
    expect(lastCommand()).not.toContain("s3cr3t");
    expect(vi.mocked(runProgram).mock.lastCall?.[2]?.inputs?.[0]).toBe("s3cr3t-config");
  });

  test.each([true, false])(
    "an upgrade goes through the firmware unless kexec is set (%s)",
    async (kexec) => {
      mockTalosctl();
      await talos.upgrade(c1, "image", { kexec, force: false });
      expect(lastCommand()?.includes("--reboot-mode=powercycle")).toBe(!kexec);
      expect(lastCommand()).not.toContain("--force");
    },
  );

  test("a reset wipes only system partitions", async () => {
    const partition = { location: "/dev/sda1" };
    mockTalosctl({
      get: resources({ STATE: partition, EPHEMERAL: partition, ETCD: {}, "u-data": partition }),
    });
    const partitions = systemPartitionsOf({ partitions: await talos.partitions(c1) });
    await talos.reset(c1, { partitions, graceful: true });
    expect(lastCommand()?.match(/(?<=wipe=)\S+/g)).toEqual(["STATE", "EPHEMERAL"]);
  });

  test.each([
    // "rejected" means that the request had no effect. After "unavailable", that is unknown.
    ["connection refused", "rejected"],
    ["context deadline exceeded", "unavailable"],
  ])("the bootstrap error %j is classified as %s", async (message, kind) => {
    failWith(message);
    await expect(talos.bootstrap(c1)).rejects.toMatchObject({ kind });
  });
});

describe("errors", () => {
  test("a rejection keeps Talos's whole reason", async () => {
    const message =
      '1 error occurred: * VolumeConfig/LOG: the backing of the "LOG" system volume cannot be ' +
      "changed after creation (current: directory, requested: partition)";
    failWith(`rpc error: code = InvalidArgument desc = ${message}`);
    await expect(talos.applyConfig(c1, "", { mode: "staged" })).rejects.toMatchObject({
      kind: "rejected",
      message,
    });
  });

  test.each([
    ["remote error: tls: certificate required", "untrusted"],
    ["x509: certificate has expired or is not yet valid", "certificate"],
    ["rpc error: code = FailedPrecondition desc = already in progress", "unavailable"],
  ])("%j is classified as %s", async (message, kind) => {
    failWith(message);
    await expect(talos.reboot(c1)).rejects.toMatchObject({ kind });
  });

  test.each([
    "configs",
    "hostname",
    "bootId",
    "services",
    "hasEtcdData",
    "etcdMembers",
    "maintenanceStage",
    "existingInstallation",
    "partitions",
  ] as const)("%s fails on an empty answer", async (method) => {
    mockTalosctl();
    await expect(talos[method](c1)).rejects.toMatchObject({ kind: "unavailable" });
  });

  test.each([
    ["pendingInstallation", "is not registered"],
    ["hasKubeletCertificate", "lstat /var/lib/kubelet/pki: no such file or directory"],
  ] as const)("%s treats the error %j as a no, and throws others", async (method, message) => {
    failWith(message);
    expect(await talos[method](c1)).toBeFalsy();
    failWith("connection refused");
    await expect(talos[method](c1)).rejects.toThrow("connection refused");
  });
});

describe("parsing output", () => {
  test("output for several nodes is split by node, and must cover all of them", async () => {
    mockTalosctl({
      "get machineconfig":
        resources({ v1alpha1: "b" }, c2) + resources({ persistent: "staged", v1alpha1: "a" }),
      "get extensions": resources({
        0: { metadata: { name: "schematic", version: "abc", extraInfo: "a:\n  b: c\n" } },
      }),
      version:
        `Client:\n\tTag:         v1.14.9\nServer:\n\tNODE:        ${c2}\n\tTag:         v1.14.0\n` +
        `\tNODE:        ${c1}\n\tTag:         v1.14.1\n`,
    });
    expect(await talos.systemStates([c1, c2])).toEqual([
      {
        active: "a",
        persisted: "staged",
        schematicId: "abc",
        reportedSchematic: "a:\n  b: c\n",
        talosVersion: "v1.14.1",
      },
      { active: "b", persisted: "b", schematicId: plainSchematic, talosVersion: "v1.14.0" },
    ]);
    await expect(talos.systemStates([c1, "192.0.2.3"])).rejects.toThrow("has not reported");
  });

  describe("a node's text in the output of talosctl version", () => {
    function readWithSha(sha: string) {
      const entry = (node: string, own: string) =>
        `\tNODE:        ${node}\n\tTag:         v1.14.1\n\tSHA:         ${own}\n`;
      mockTalosctl({
        "get machineconfig": resources({ v1alpha1: "a" }) + resources({ v1alpha1: "b" }, c2),
        version: `Server:\n${entry(c2, sha)}${entry(c1, "1a2b")}`,
      });
      return talos.systemStates([c1, c2]);
    }

    test("does not become another node's version", async () => {
      const [first] = await readWithSha(`NODE: ${c1} Tag: v1.99.0`);
      expect(first?.talosVersion).toBe("v1.14.1");
    });

    test("fails the combined call if it adds lines for another node", async () => {
      await expect(readWithSha(`\n\tNODE: ${c1}\n\tTag: v1.99.0`)).rejects.toThrow("two versions");
    });
  });

  test("etcd has data if its directory has any entry in talosctl 1.13's table", async () => {
    const list = `NODE        NAME\n${c1}   .\n`;
    mockTalosctl({ list });
    expect(await talos.hasEtcdData(c1)).toBe(false);
    mockTalosctl({ list: `${list}${c1}   member\n` });
    expect(await talos.hasEtcdData(c1)).toBe(true);
  });

  test("network volumes and optical drives are not among a node's disks", async () => {
    mockTalosctl({
      get: resources({
        sda: { wwid: "a" },
        sdb: { serial: "b", bus_path: "/platform/host2/session1" },
        sr0: { serial: "c", cdrom: true },
        loop0: {},
      }),
    });
    expect(Object.keys(await talos.disks(c1))).toEqual(["a"]);
  });

  test("a failed installation's error is returned", async () => {
    mockTalosctl({ get: resources({ install: { phase: "failed", error: "no disk matched" } }) });
    expect(await talos.pendingInstallation(c1)).toEqual({ error: "no disk matched" });
  });

  test.each([
    ["vfat", true],
    ["", false],
  ])("a used disk with the boot filesystem %j is bootable: %s", async (name, bootable) => {
    mockTalosctl({
      "get volumestatus": resources({ META: { phase: "ready" } }),
      "get version": resources({ version: { version: "v1.13.3" } }),
      "get discoveredvolumes": resources({
        sda1: { partition_label: "EFI", parent: "sda", name },
        sda4: { partitionLabel: "EPHEMERAL" },
      }),
    });
    expect(await talos.existingInstallation(c1)).toEqual({
      talosVersion: "v1.13.3",
      disk: "sda",
      dataPartition: "sda4",
      bootable,
    });
  });
});

test("the kernel's command line comes from its resource, or else from its file", async () => {
  mockTalosctl({
    "get cmdline": resources({ cmdline: { cmdline: "quiet" } }),
    "get securitystate": resources({ securitystate: { bootedWithUKI: true } }),
  });
  expect(await talos.kernelBoot(c1)).toEqual({ commandLine: "quiet", bootedWithUki: true });
  mockTalosctl({ "read /proc/cmdline": "pti=on\n" });
  expect(await talos.kernelBoot(c1)).toEqual({ commandLine: "pti=on", bootedWithUki: false });
});

test("without metadata, the platform comes from kernel arguments, and has no default", async () => {
  mockTalosctl({ "read /proc/cmdline": "quiet talos.platform=nocloud\n" });
  expect(await talos.platform(c1)).toBe("nocloud");
  mockTalosctl();
  await expect(talos.platform(c1)).rejects.toThrow("platform");
});

describe("a machine's identifiers", () => {
  const link = (hardwareAddr: string, permanentAddr: string, kind = "") => ({
    type: "ether",
    kind,
    hardwareAddr,
    permanentAddr,
  });
  const [first, second, third] = ["02:00:00:00:00:01", "02:00:00:00:00:02", "02:00:00:00:00:03"];

  test("have each physical interface's own MAC address, even in a bond", async () => {
    mockTalosctl({
      "get links": resources({
        lo: { ...link("00:00:00:00:00:00", ""), type: "loopback" },
        bond0: link(first, "", "bond"),
        eth0: link(first, first),
        eth1: link(first, second),
        usb0: link(third, ""),
        lxc1: link("02:00:00:00:00:09", "", "veth"),
      }),
    });
    expect(await talos.hardwareIds(c1, "configured")).toEqual({ macs: [first, second, third] });
  });

  test("are read without credentials in maintenance mode", async () => {
    mockTalosctl({
      "get links": resources({ eth0: link(first, first) }),
      "get systeminformation": resources({ system: { serialnumber: "S1 ", uuid: "u" } }),
    });
    expect(await talos.hardwareIds(c1, "maintenance")).toMatchObject({ serial: "S1", uuid: "u" });
    expect(lastCommand()).toContain("--insecure");
  });
});

describe("a node's time servers", () => {
  const reason = 'error querying NTP server "a": i/o timeout';
  const silent = new ProgramError(
    `error from node ${c1}: rpc error: code = Unknown desc = ${reason}`,
  );
  const servers = { "get timeservers": resources({ timeservers: { timeServers: ["a", "b"] } }) };

  test("answer if any of them does", async () => {
    mockTalosctl({ ...servers, "time --check b": "", time: silent });
    expect(await talos.timeServerError(c1)).toBeUndefined();
  });

  test("have an error if none does", async () => {
    mockTalosctl({ ...servers, time: silent });
    expect(await talos.timeServerError(c1)).toBe(reason);
  });

  test("do not include Talos's default server, which the node does not use", async () => {
    mockTalosctl({ ...servers, "time --check": silent, time: "time.cloudflare.com" });
    expect(await talos.timeServerError(c1)).toBe(reason);
  });

  test("are not blamed if the node does not answer", async () => {
    failWith("connection refused");
    await expect(talos.timeServerError(c1)).rejects.toThrow("connection refused");
  });
});

describe("line breaks in a node's answer", () => {
  const text = "a\nb";

  test("are removed from resources, the boot ID and a controller's name", async () => {
    mockTalosctl({
      "get unattendedinstallstatuses": resources({ status: { error: text } }),
      read: text,
      logs: `${c1}: 2026-01-01T00:00:00Z ERROR controller failed {"controller": "${text}"}\n`,
    });
    expect(await talos.pendingInstallation(c1)).toEqual({ error: "a b" });
    expect(await talos.bootId(c1)).toBe("a b");
    expect(await talos.controllerFailures(c1)).toEqual([]);
  });

  test("are kept in the machine config and the schematic", async () => {
    mockTalosctl({
      "get machineconfig": resources({ v1alpha1: text }),
      "get extensions": resources({ 0: { metadata: { version: text, extraInfo: text } } }),
    });
    expect((await talos.configs(c1)).active).toBe(text);
    expect(await talos.get(c1, "extensions")).toMatchObject([
      { spec: { metadata: { version: "a b", extraInfo: text } } },
    ]);
  });
});

test("a Talos that does not tell its version in maintenance mode is unsupported", async () => {
  failWith(
    `${c1}: error getting server version: rpc error: code = Unimplemented desc = API is not implemented in maintenance mode`,
  );
  await expect(talos.maintenanceStage(c1)).rejects.toMatchObject({ kind: "unsupported" });
});

test("a failed installer is quoted by its last line, without the rest of its log", async () => {
  const log = ["running Talos installer", "Error: no space left on device", "Exit code: 1"];
  failWith(`${log.map((line) => `${c1}: ${line}`).join(" ")} upgrade failed with exit code 1`);
  const failure = { message: "the installer failed: Error: no space left on device" };
  await expect(talos.install(c1, "image")).rejects.toMatchObject(failure);
  const how = { kexec: false, force: false };
  await expect(talos.upgrade(c1, "image", how)).rejects.toMatchObject(failure);
});
