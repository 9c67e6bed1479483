/** What the new settings and rules of Talos 1.15 mean. */

import { expect, test } from "vitest";
import { modeOf, needsTry, unknownKindsIn } from "../../../lib/machine-config/impact.ts";
import { answersReadinessCheck } from "../../../lib/machine-config/kubeprism.ts";
import { findLinkUses } from "../../../lib/machine-config/links.ts";
import { factAbout } from "../../../lib/machine-config/lookup.ts";
import { findNewerSettings } from "../../../lib/machine-config/newer-settings.ts";
import { changesBetween } from "../../../lib/machine-config/parse.ts";
import { findRejectedByUpgrade } from "../../../lib/machine-config/talos-changes.ts";
import { placeVolumes } from "../../../lib/machine-config/volume-placement.ts";

const configOf = (...documents: object[]) =>
  [{ machine: { type: "worker" } }, ...documents]
    .map((each) => JSON.stringify(each))
    .join("\n---\n");

test.each<[string, object | undefined, object, string, boolean]>([
  ["CPUPartitionConfig", undefined, { kubepods: { cpus: "1-3" } }, "reboot", false],
  ["CPUScalingConfig", undefined, { governor: "powersave" }, "live", false],
  ["DiskSMARTConfig", undefined, { interval: "1h" }, "live", false],
  ["InlineDataVolumeConfig", undefined, { files: { a: { contents: "b" } } }, "restart", true],
  [
    "ExternalVolumeConfig",
    { mount: { nfs: { path: "/a" } } },
    { mount: { nfs: { path: "/b" } } },
    "reboot",
    false,
  ],
  [
    "SecurityProfileConfig",
    { ignoreCtrlAltDelete: false },
    { ignoreCtrlAltDelete: true },
    "live",
    false,
  ],
  [
    "SecurityProfileConfig",
    { selinuxCategories: false },
    { selinuxCategories: true },
    "reboot",
    false,
  ],
])(
  "a %s that goes from %j to %j has the mode %s, and is tried: %s",
  (kind, from, to, mode, tries) => {
    const before = from ? configOf({ kind, ...from }) : configOf();
    const changes = changesBetween(before, configOf({ kind, ...to }));
    expect(unknownKindsIn(changes)).toEqual([]);
    expect([modeOf(changes, "v1.15.0"), needsTry(changes, "v1.15.0")]).toEqual([mode, tries]);
  },
);

test.each([
  "BGPInstanceConfig.neighbors.authPassword",
  "EtcdCAConfig.issuingCA.key",
  "InlineDataVolumeConfig.files.app.conf.contents",
  "KubeAuthenticationWebhookConfig.kubeconfig",
  "VirtualMachineConfig.guest.cloudInit.userData",
])("%s is secret", (path) => {
  expect(factAbout(path.split("."), "secret")).toBe(true);
});

test.each([
  [["/etc/a", "/etc/ab", "/etc/b/c"], false],
  [["etc/a"], true],
  [["/"], true],
  [["/etc/a/"], true],
  [["/etc//a"], true],
  [["/etc/./a"], true],
  [["/etc/b/../a"], true],
  [["/etc/a", "/etc/a"], true],
  [["/etc/a/b/c", "/etc/a"], true],
])("an extension's mount paths %j keep it from being upgraded: %s", (paths, isRejected) => {
  const service = (name: string, mountPaths: string[]) => ({
    kind: "ExtensionServiceConfig",
    name,
    configFiles: mountPaths.map((mountPath) => ({ content: "a", mountPath })),
  });
  const config = configOf(service("nut", paths), service("other", ["/etc/a"]));
  expect(findRejectedByUpgrade(config, "v1.14.1", "v1.15.0")).toEqual(
    isRejected ? [expect.stringContaining("mountPath in ExtensionServiceConfig nut ")] : [],
  );
  expect(findRejectedByUpgrade(config, "v1.14.1", "v1.14.9")).toEqual([]);
});

test("Talos 1.14 knows neither the new kinds nor the new fields", () => {
  const config = configOf(
    { kind: "DiskSMARTConfig" },
    { kind: "LinkConfig", name: "a", addresses: [{ address: "192.0.2.1/24" }, { scope: "host" }] },
    { kind: "KubePrismConfig", port: 7445 },
  ).replace('"worker"', '"worker","features":{"trustdCheckExtKeyUsage":false}');
  expect(findNewerSettings(config, "v1.14.9")).toEqual([
    "machine.features.trustdCheckExtKeyUsage",
    "DiskSMARTConfig",
    "LinkConfig.addresses.scope",
  ]);
  expect(findNewerSettings(config, "v1.15.0-rc.1")).toEqual([]);
});

test("a tmpfs volume needs no disk, before and after it exists", async () => {
  const config = configOf({
    kind: "UserVolumeConfig",
    name: "a",
    volumeType: "tmpfs",
    provisioning: { maxSize: "10%" },
  });
  const disks = [{ dev_path: "/dev/sda", size: 2 ** 36 }];
  for (const statuses of [{}, { "u-a": { phase: "ready", type: "tmpfs" } }]) {
    const placements = await placeVolumes(
      config,
      { disks, contents: [], statuses } as never,
      "/dev/sda",
    );
    expect(placements.find(({ volume }) => volume.id === "u-a")?.outcome).toEqual({ type: "kept" });
  }
});

test("the name of an EthernetConfig with a selector is no link's", async () => {
  const named = { kind: "EthernetConfig", name: "eth0" };
  const selecting = { kind: "EthernetConfig", name: "all", selector: { match: "true" } };
  const uses = await findLinkUses(configOf(named, selecting), []);
  expect(uses.map(({ name }) => name)).toEqual(["eth0"]);
});

test.each<[object | undefined, boolean]>([
  [undefined, true],
  [{ enabled: true }, true],
  [{ enabled: true, conditions: [{ path: "/livez" }, { path: "/readyz" }] }, true],
  [{ enabled: true, conditions: [{ path: "/livez" }] }, false],
  [{ enabled: false }, false],
])("an API server with the anonymous access %j answers KubePrism: %s", (anonymous, expected) => {
  const authentication = { kind: "KubeAuthenticationConfig", configuration: { anonymous } };
  expect(answersReadinessCheck(configOf({ kind: "KubeAPIServerConfig" }, authentication))).toBe(
    expected,
  );
});
