/**
 * Tests the check that a config's volumes, kernel modules and sysctls have taken effect on a node.
 * A `permanent` problem is one that waiting will not resolve. Any other is pending.
 */
import { expect, test } from "vitest";
import {
  changedOsSettings,
  findIneffectiveSettings,
  osSettingKindsIn,
} from "../../../lib/machine-config/os-settings.ts";

const volume = "{ kind: UserVolumeConfig, name: data }";
const legacyConfig = `machine:
  sysctls: { net.ipv4.tcp_rmem: "1  2 3" }
  sysfs: { kernel.mm.transparent_hugepage.enabled: never }
  kernel: { modules: [{ name: nvme-tcp }] }
---
${volume}`;
const documentConfig = [
  "machine: { sysctls: { net.ipv4.tcp_rmem: overridden } }",
  '{ kind: SysctlConfig, params: { net.ipv4.tcp_rmem: "1  2 3" } }',
  "{ kind: SysfsConfig, params: { kernel.mm.transparent_hugepage.enabled: never } }",
  "{ kind: KernelModuleConfig, name: nvme_tcp }",
  volume,
].join("\n---\n");
const noDisk = { phase: "failed", error: "no disks matched selector for volume" };

test("lists only the kinds of setting that a config contains", () => {
  expect(osSettingKindsIn("machine: {}")).toEqual([]);
  expect(osSettingKindsIn(legacyConfig)).toEqual(["volume", "module", "sysctl"]);
});

test.each([legacyConfig, documentConfig])(
  "accepts settings in effect and built-in modules (%#)",
  (config) => {
    const applied = {
      "proc.sys.net.ipv4.tcp_rmem": "1  2 3",
      "sys.kernel.mm.transparent_hugepage.enabled": "never",
    };
    const status = {
      volumes: { "u-data": { phase: "ready" } },
      modules: { loaded: [], errors: {} },
      sysctls: { applied, errors: {} },
    };
    expect(findIneffectiveSettings(config, status)).toEqual([]);
  },
);

test("reports no problem for settings whose status was not read", () => {
  expect(findIneffectiveSettings(legacyConfig, {})).toEqual([]);
});

test("changedOsSettings lists only new and changed settings", () => {
  expect(changedOsSettings(legacyConfig, documentConfig)).toEqual([]);
  expect(changedOsSettings(legacyConfig, volume)).toEqual([]);
  expect(changedOsSettings("", volume)).toEqual(["volume u-data"]);
  const edited = legacyConfig.replace("2 3", "2 4").replace("-tcp", "-tcp, parameters: [a]");
  expect(changedOsSettings(legacyConfig, edited)).toEqual([
    "module nvme_tcp",
    "sysctl net.ipv4.tcp_rmem",
  ]);
});

test("a volume that matches no disk has failed", () => {
  expect(findIneffectiveSettings(volume, { volumes: { "u-data": noDisk } })).toEqual([
    { id: "volume u-data", error: noDisk.error, isPermanent: true },
  ]);
});

test.each([
  ["has no status", volume, {}],
  ["is retried", volume, { "u-data": { phase: "failed", error: "device is busy" } }],
  [
    "may be waiting for a RAID array",
    `${volume}\n---\nkind: RAIDArrayConfig`,
    { "u-data": noDisk },
  ],
])("a volume that %s is pending", (_, config, volumes) => {
  expect(findIneffectiveSettings(config, { volumes })).toMatchObject([{ isPermanent: false }]);
});

test.each([
  ["module not found", [], [{ isPermanent: true }]],
  ["no such device", [], [{ isPermanent: false }]],
  ["no such device", ["nvme_tcp"], []],
])("judges a module by its error %j and the loaded modules %j", (error, loaded, expected) => {
  const modules = { loaded, errors: { "nvme-tcp": error } };
  expect(findIneffectiveSettings(legacyConfig, { modules })).toMatchObject(expected);
});

test.each([
  ["vm.swapiness", "open", "vm/swapiness", true],
  ["net.ipv4.tcp_congestion_control", "write", "net/ipv4/tcp_congestion_control", false],
  ["net.ipv4.conf.eth0/2.forwarding", "open", "net/ipv4/conf/eth0.2/forwarding", false],
  ["net/ipv4/conf/eth0.2/forwarding", "open", "net/ipv4/conf/eth0.2/forwarding", false],
])(
  "quotes why the sysctl %s failed, and waits if the error may be temporary",
  (name, operation, path, isPermanent) => {
    const error = `${operation} /proc/sys/${path}: no such file or directory`;
    const sysctls = { applied: {}, errors: { [`/proc/sys/${path}`]: error } };
    expect(findIneffectiveSettings(`machine: { sysctls: { ${name}: a } }`, { sysctls })).toEqual([
      { id: `sysctl ${name}`, error, isPermanent },
    ]);
  },
);

test("a sysctl that still has its old value is pending", () => {
  const sysctls = { applied: { "proc.sys.vm.a": "1" }, errors: {} };
  const found = findIneffectiveSettings('machine: { sysctls: { vm.a: "2" } }', { sysctls });
  expect(found).toMatchObject([{ isPermanent: false }]);
});
