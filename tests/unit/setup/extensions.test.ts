import { expect, test } from "vitest";
import { extensionsFor } from "../../../lib/setup/extensions.ts";

/**
 * Returns the Talos extensions that are recommended for some devices. A device ID is
 * `cpu <vendor>`, `link <driver>` or `pci <class> <vendor>:<device> <driver>`.
 */
const names = (...ids: string[]) =>
  extensionsFor(ids.map((id) => ({ id, name: "its name" }))).map(({ name }) =>
    name.slice("siderolabs/".length),
  );

test.each([
  ["an Intel CPU", ["cpu Intel(R) Corporation"], ["intel-ucode"]],
  ["an AMD CPU", ["cpu Advanced Micro Devices, Inc."], ["amd-ucode"]],
  [
    "Intel's integrated GPU, and a card that needs nothing",
    ["pci 0300 8086:a7a0 ", "pci 0200 8086:125c igc"],
    ["i915"],
  ],
  ["Lunar Lake", ["pci 0300 8086:64a0 "], ["xe"]],
  ["Arc A380", ["pci 0300 8086:56a5 "], ["i915", "mei"]],
  ["Arc B580", ["pci 0300 8086:e20b "], ["xe", "mei"]],
  [
    "AMD's GPU, but not its audio device",
    ["pci 0300 1002:1638 ", "pci 0403 1002:1637 "],
    ["amdgpu"],
  ],
  [
    "RTX 3060",
    ["pci 0300 10de:2504 "],
    ["nvidia-open-gpu-kernel-modules-lts", "nvidia-container-toolkit-lts"],
  ],
  [
    "GTX 1060",
    ["pci 0300 10de:1c03 "],
    ["nonfree-kmod-nvidia-lts", "nvidia-container-toolkit-lts"],
  ],
  ["Realtek on PCI and USB", ["pci 0200 10ec:8125 r8169", "link r8152"], ["realtek-firmware"]],
  [
    "E810, BCM5709 and a Broadcom that needs nothing",
    ["pci 0200 8086:1592 ice", "pci 0200 14e4:1639 bnx2", "pci 0200 14e4:165f tg3"],
    ["intel-ice-firmware", "bnx2-bnx2x"],
  ],
  [
    "a virtual machine without a QEMU guest agent channel",
    ["cpu QEMU", "pci 0100 1af4:1001 virtio-pci"],
    [],
  ],
])("%s", (_, ids, expected) => {
  expect(names(...ids)).toEqual(expected);
});

test("each extension has its reason", () => {
  expect(extensionsFor([{ id: "cpu AMD", name: "Ryzen 7" }])).toEqual([
    { name: "siderolabs/amd-ucode", why: "CPU microcode updates: Ryzen 7" },
  ]);
});
