import { describe, expect, test } from "vitest";
import { stringify } from "yaml";
import { changesNeedingReboot, restartsNothing } from "../../../lib/machine-config/impact.ts";
import { changedPathsOf, changesBetween } from "../../../lib/machine-config/parse.ts";

const base = {
  version: "v1alpha1",
  machine: { type: "worker", sysctls: { "vm.max": "1" } },
  cluster: { id: "x" },
};
const yaml = (...documents: unknown[]) =>
  documents.map((document) => stringify(document)).join("---\n");
const machine = (more: object) => ({ ...base, machine: { ...base.machine, ...more } });
const pathsNeedingReboot = (talos: string, before: unknown[], after: unknown[]) =>
  changedPathsOf(changesNeedingReboot(changesBetween(yaml(...before), yaml(...after)), talos));

test("unset fields and the order of documents are not changes", () => {
  const document = { kind: "VolumeConfig", name: "x" };
  expect(
    changesBetween(
      yaml(base, document),
      yaml(document, machine({ files: [], env: {}, udev: null })),
    ),
  ).toEqual([]);
});

test("fields that only some Talos versions write out are not changes", () => {
  const verbose = machine({
    certSANs: [],
    registries: {},
    ca: { crt: "x", key: "" },
    kubelet: { nodeIP: {}, extraArgs: {} },
    network: { interfaces: [{ interface: "eth0", vlans: [{ vlanId: 2, routes: [] }] }] },
  });
  const terse = machine({
    ca: { crt: "x" },
    network: { interfaces: [{ interface: "eth0", vlans: [{ vlanId: 2 }] }] },
  });
  expect(changesBetween(yaml(verbose), yaml(terse))).toEqual([]);
});

describe("a meaningful empty value is a change", () => {
  const encryption = (key: object) => ({ provider: "luks2", keys: [{ slot: 0, ...key }] });
  const [nodeID, tpm] = [encryption({ nodeID: {} }), encryption({ tpm: {} })];
  const volume = { kind: "VolumeConfig", name: "STATE" };
  const node = { kind: "KubeNodeConfig" };

  test.each<[string, object, object]>([
    ["machine.nodeLabels.excluded", base, machine({ nodeLabels: { excluded: "" } })],
    ["machine.kubelet.extraArgs", base, machine({ kubelet: { extraArgs: { flag: "" } } })],
    ["machine.kubelet.extraConfig", base, machine({ kubelet: { extraConfig: { eviction: {} } } })],
    [
      "machine.systemDiskEncryption.state",
      machine({ systemDiskEncryption: { state: nodeID } }),
      machine({ systemDiskEncryption: { state: tpm } }),
    ],
    ["KubeNodeConfig.labels.excluded", node, { ...node, labels: { excluded: "" } }],
    [
      "VolumeConfig.encryption.keys",
      { ...volume, encryption: nodeID },
      { ...volume, encryption: tpm },
    ],
  ])("%s", (path, before, after) => {
    expect(changedPathsOf(changesBetween(yaml(before), yaml(after)))).toEqual([path]);
    expect(changedPathsOf(changesBetween(yaml(after), yaml(before)))).toEqual([path]);
  });
});

test("a change in a named document includes the document's name", () => {
  const link = (mtu: number) => yaml(base, { kind: "LinkConfig", name: "eth0", mtu });
  expect(changesBetween(link(1500), link(9000))).toEqual([
    { path: ["LinkConfig", "mtu"], name: "eth0", before: 1500, after: 9000 },
  ]);
  expect(changesBetween(yaml(base), link(1500))).toMatchObject([
    { path: ["LinkConfig"], name: "eth0" },
  ]);
});

test("a change is reported by its path, without its value", () => {
  const changes = changesBetween(
    yaml(base),
    yaml(machine({ registries: { config: { "ghcr.io": { auth: { password: "hunter2" } } } } })),
  );
  expect(changedPathsOf(changes)).toEqual(["machine.registries.config"]);
});

describe("changes that need a reboot", () => {
  test("files, which Talos writes at boot", () => {
    expect(
      pathsNeedingReboot(
        "v1.14.0",
        [base],
        [machine({ files: [{ path: "/var/x", content: "x" }] })],
      ),
    ).toEqual(["machine.files"]);
  });

  test("unknown settings, up to Talos 1.13", () => {
    expect(pathsNeedingReboot("v1.13.3", [base], [machine({ unknown: true })])).toEqual([
      "machine.unknown",
    ]);
    expect(pathsNeedingReboot("v1.14.0", [base], [machine({ unknown: true })])).toEqual([]);
    expect(pathsNeedingReboot("v1.14.0", [base], [base, { kind: "UnknownConfig" }])).toEqual([]);
  });

  test.each<[string, object]>([
    ["sysctls", { sysctls: { a: "b" } }],
    ["a kubelet", { kubelet: { image: "k:v2" } }],
    ["an installer image", { install: { image: "i" } }],
  ])("do not include %s", (_, more) => {
    expect(pathsNeedingReboot("v1.14.0", [base], [machine(more)])).toEqual([]);
  });

  test("removing a kernel module, but not adding one", () => {
    const modules = (...names: string[]) =>
      machine({ kernel: { modules: names.map((name) => ({ name })) } });
    expect(pathsNeedingReboot("v1.14.0", [modules("zfs")], [modules("nbd", "zfs")])).toEqual([]);
    expect(pathsNeedingReboot("v1.14.0", [modules("zfs", "nbd")], [modules("zfs")])).toEqual([
      "machine.kernel.modules",
    ]);
  });

  test("a volume's encryption, and not its size", () => {
    const volume = (more: object) => ({ kind: "VolumeConfig", name: "EPHEMERAL", ...more });
    expect(
      pathsNeedingReboot("v1.14.0", [base], [base, volume({ encryption: { provider: "luks2" } })]),
    ).toEqual(["VolumeConfig"]);
    expect(
      pathsNeedingReboot("v1.14.0", [base], [base, volume({ provisioning: { maxSize: "1GiB" } })]),
    ).toEqual([]);
  });

  const roots = { kind: "TrustedRootsConfig", name: "home", certificates: "PEM" };
  const module = { kind: "KernelModuleConfig", name: "zfs" };
  const tunedModule = { ...module, parameters: ["zfs_arc_max=1"] };
  const ephemeral = (secure: boolean) => ({
    kind: "VolumeConfig",
    name: "EPHEMERAL",
    mount: { secure },
  });
  const userVolume = (projectQuotaSupport: boolean) => ({
    kind: "UserVolumeConfig",
    name: "data",
    filesystem: { projectQuotaSupport },
  });
  const disks = (...devices: string[]) => machine({ disks: devices.map((device) => ({ device })) });

  test.each<[string, before: object[], after: object[]]>([
    ["a new trusted root", [base], [base, roots]],
    ["a removed trusted root", [base, roots], [base]],
    ["the first parameter of a loaded module", [base, module], [base, tunedModule]],
    ["a system volume's mount options", [base, ephemeral(true)], [base, ephemeral(false)]],
    ["quotas on a mounted volume", [base, userVolume(false)], [base, userVolume(true)]],
    ["quotas on /var", [base], [machine({ features: { diskQuotaSupport: true } })]],
    ["a removed disk", [disks("/dev/sdb")], [base]],
  ])("%s, which Talos accepts without an effect", (_, before, after) => {
    expect(pathsNeedingReboot("v1.14.1", before, after)).toHaveLength(1);
  });

  test.each<[string, before: object[], after: object[]]>([
    ["a new module with parameters", [base], [base, tunedModule]],
    ["a new volume with quotas", [base], [base, userVolume(true)]],
    ["a removed volume with quotas", [base, userVolume(true)], [base]],
    ["a new disk", [base], [disks("/dev/sdb")]],
  ])("do not include %s", (_, before, after) => {
    expect(pathsNeedingReboot("v1.14.1", before, after)).toEqual([]);
  });

  const prism = (port: number) => [base, { kind: "KubePrismConfig", port }];
  const legacyPrism = (fields: object) => [
    machine({ features: { kubePrism: { enabled: true, ...fields } } }),
  ];
  const time = (useNTS: boolean, ...servers: string[]) => [
    base,
    { kind: "TimeSyncConfig", ntp: { servers, useNTS } },
  ];

  test.each<[string, before: object[], after: object[]]>([
    ["another port for KubePrism", prism(7445), prism(7446)],
    ["another port in KubePrism's legacy key", legacyPrism({}), legacyPrism({ port: 7446 })],
    ["another port in KubePrism's other form", legacyPrism({}), prism(7446)],
    ["turning KubePrism off", prism(7445), [base]],
    ["a new document with NTS", [base], time(true, "a")],
    ["turning NTS on", time(false, "a"), time(true, "a")],
    ["replacing every NTS server", time(true, "a"), time(true, "b")],
  ])("%s, which only a boot tests", (_, before, after) => {
    expect(pathsNeedingReboot("v1.14.1", before, after)).not.toEqual([]);
  });

  test.each<[string, before: object[], after: object[]]>([
    ["turning KubePrism on", [base], prism(7445)],
    ["spelling out KubePrism's default port", legacyPrism({}), legacyPrism({ port: 7445 })],
    ["moving KubePrism to its document", legacyPrism({}), prism(7445)],
    ["a new document without NTS", [base], time(false, "a")],
    ["another server without NTS", time(false, "a"), time(false, "b")],
    ["a second NTS server", time(true, "a"), time(true, "a", "b")],
    ["turning NTS off", time(true, "a"), time(false, "a")],
    ["removing a document with NTS", time(true, "a"), [base]],
  ])("do not include %s", (_, before, after) => {
    expect(pathsNeedingReboot("v1.14.1", before, after)).toEqual([]);
  });

  test("a new disk, up to Talos 1.13", () => {
    expect(pathsNeedingReboot("v1.13.9", [base], [disks("/dev/sdb")])).toEqual(["machine.disks"]);
  });

  test("credentials of a registry, up to Talos 1.13", () => {
    const config = machine({ registries: { config: { "ghcr.io": { auth: { username: "x" } } } } });
    expect(pathsNeedingReboot("v1.13.3", [base], [config])).toEqual(["machine.registries.config"]);
    expect(pathsNeedingReboot("v1.14.0", [base], [config])).toEqual([]);
  });
});

test("a new label restarts no service, but a new kubelet image does", () => {
  const isNonDisruptive = (more: object) =>
    restartsNothing(changesBetween(yaml(base), yaml(machine(more))));
  expect(isNonDisruptive({ nodeLabels: { a: "b" } })).toBe(true);
  expect(isNonDisruptive({ nodeLabels: { a: "b" }, kubelet: { image: "k:v2" } })).toBe(false);
});
