import { expect, test } from "vitest";
import { mayAddDriver, removesDriver } from "../../../lib/machine-config/drivers.ts";
import { knowsModulesOf, withImageSettings } from "../../../lib/machine-config/extensions.ts";
import { contradicts, moduleParametersIn } from "../../../lib/machine-config/module-parameters.ts";
import { changesBetween } from "../../../lib/machine-config/parse.ts";

const main = (more = "") => `version: v1alpha1\nmachine:\n  type: worker\n${more}`;
const legacy = (module: string) => `  kernel:\n    modules:\n      - ${module}\n`;
const document = (kind: string, name: string, more = "") =>
  `---\napiVersion: v1alpha1\nkind: ${kind}\nname: ${name}\n${more}`;
const service = (name: string, key = "a") =>
  document("ExtensionServiceConfig", name, `environment: [KEY=${key}]\n`);
const label = "  nodeLabels: { rack: a }\n";
const zfs = document("KernelModuleConfig", "zfs");

test.each([
  ["a new document", main(), main(label) + service("nut"), main() + service("nut")],
  ["a removed document", main() + service("nut"), main(label), main()],
  ["a module that changes its form", main(legacy("name: zfs")), main(label) + zfs, main() + zfs],
  ["a legacy module", main(), main(label + legacy("name: zfs")), main(legacy("name: zfs"))],
  [
    "no edit of a document",
    main() + service("vpn"),
    main() + service("vpn", "b") + zfs,
    main() + service("vpn") + zfs,
  ],
])("an image brings %s, and nothing else", (_, active, declared, expected) => {
  expect(changesBetween(withImageSettings(active, declared), expected)).toEqual([]);
});

test("Talos 1.13 reads only legacy modules", () => {
  expect(knowsModulesOf(main() + zfs, "v1.13.3")).toBe(false);
  expect(knowsModulesOf(main() + zfs, "v1.14.1")).toBe(true);
  expect(knowsModulesOf(main(legacy("name: zfs")), "v1.13.3")).toBe(true);
});

const system = (names: string, config = main(), extraKernelArgs: string[] = []) => {
  const officialExtensions = names.split(" ").map((name) => `siderolabs/${name}`);
  const customization = { systemExtensions: { officialExtensions }, extraKernelArgs };
  return { schematic: JSON.stringify({ customization }), config };
};
const [closed, open, toolkit] = [
  "nonfree-kmod-nvidia-lts",
  "nvidia-open-gpu-kernel-modules-lts",
  "nvidia-container-toolkit-lts",
];

test.each([
  ["amdgpu", true, system("amdgpu amd-ucode"), system("amd-ucode")],
  ["amdgpu", false, system("amdgpu amd-ucode"), system("amdgpu")],
  ["xe", false, system("xe-guest-utilities xe"), system("xe")],
  ["xe", true, system("xe-guest-utilities xe"), system("xe-guest-utilities")],
  ["nvidia", false, system(closed), system(open)],
  ["nvidia", false, system(`${closed} ${toolkit}`), system(closed)],
  ["apex", true, system("gasket-driver"), system("zfs")],
  ["vfio-pci", true, system("zfs", main(legacy("name: vfio_pci"))), system("zfs")],
  ["i915", true, system("i915"), system("i915", main(), ["module_blacklist=xe,i915"])],
])("whether an edit removes the driver %s: %s (%#)", (driver, expected, before, after) => {
  expect(removesDriver(driver, before, after)).toBe(expected);
});

test.each([
  ["i915", true],
  ["something-new", true],
  ["tailscale iscsi-tools", false],
])("whether %s may be another driver: %s", (names, expected) => {
  expect(mayAddDriver(system("xe"), system(names))).toBe(expected);
});

test("an entry may have several parameters, quotes and switches", () => {
  const config = main(legacy(`{ name: snd-hda, parameters: ['a=1 b-c="x y"', quiet, a=2] }`));
  const found = moduleParametersIn(config).map(
    ({ module, name, value }) => `${module}.${name}=${value}`,
  );
  expect(found).toEqual(["snd_hda.a=2", 'snd_hda.b_c="x y"', "snd_hda.quiet=1"]);
});

test.each([
  ["3", "-1", true],
  ["3", "3", false],
  ["1", "Y", false],
  ["off", "Y", true],
  ["0x10", "16", false],
  ["010", "8", false],
  ["-1", "4294967295", false],
  ["1,0", "1,0,0,0", false],
  ["1,1", "1,0,0,0", true],
  ["disabled", "/sbin/drbdadm", true],
  ["fastest", "[fastest] scalar sse2", false],
  ["16G", "17179869184", false],
])(
  "whether the value %s is without effect if the kernel shows %s: %s",
  (declared, shown, expected) => {
    expect(contradicts(`${shown}\n`, declared)).toBe(expected);
  },
);
