/** Part of a machine. Its ID is such as "pci 0300 8086:a7a0 i915": class, vendor, device, driver. */
export interface Part {
  readonly id: string;
  readonly name: string;
}

const gpu = "driver and firmware of the GPU";
const nvidia = "driver of the GPU";
const network = "firmware of the network card";
/** Intel's GPUs from Lunar Lake and Battlemage on. */
const xe = "(64[2ab]0|b0[89ab].|d7[45].|e2..|fd8.)";

/**
 * The system extensions that hardware needs to work, or to work well. Sources:
 * - github.com/siderolabs/extensions: what each of them holds
 * - include/drm/intel/pciids.h of the kernel: which of Intel's GPUs has which driver
 * - docs.siderolabs.com, hardware and drivers: NVIDIA's GPUs
 */
const extensions: readonly { readonly name: string; readonly for: RegExp; readonly why: string }[] =
  [
    { name: "intel-ucode", for: /^cpu .*Intel/, why: "corrections of the processor's microcode" },
    {
      name: "amd-ucode",
      for: /^cpu .*(AMD|Advanced Micro Devices)/,
      why: "corrections of the processor's microcode",
    },
    { name: "i915", for: new RegExp(`^pci 03.. 8086:(?!${xe})`), why: gpu },
    { name: "xe", for: new RegExp(`^pci 03.. 8086:${xe}`), why: gpu },
    {
      name: "mei",
      for: /^pci 03.. 8086:(56|e2)/,
      why: "the management engine's driver, without which an Intel Arc does not start",
    },
    { name: "amdgpu", for: /^pci 03.. 1002:/, why: gpu },
    { name: "nvidia-open-gpu-kernel-modules-lts", for: /^pci 03.. 10de:(1[ef]|[23])/, why: nvidia },
    { name: "nonfree-kmod-nvidia-lts", for: /^pci 03.. 10de:1[3-9a-d]/, why: nvidia },
    {
      name: "nvidia-container-toolkit-lts",
      for: /^pci 03.. 10de:(1[3-9a-f]|[23])/,
      why: "lets containers use the GPU",
    },
    { name: "realtek-firmware", for: /^pci 02.. 10ec:|^link r8152/, why: network },
    { name: "intel-ice-firmware", for: /^pci 02.. 8086:.... ice/, why: network },
    { name: "bnx2-bnx2x", for: /^pci 02.. 14e4:.... bnx2/, why: network },
    {
      name: "qlogic-firmware",
      for: /^pci 0[12c].. 1077:/,
      why: "firmware of the network or storage adapter",
    },
    { name: "chelsio-drivers", for: /^pci 02.. 1425:/, why: "driver of the network card" },
    { name: "chelsio-firmware", for: /^pci 02.. 1425:/, why: network },
    { name: "gasket-driver", for: /^pci .... 1ac1:089a/, why: "driver of the accelerator" },
    { name: "hailort", for: /^pci .... 1e60:/, why: "driver of the accelerator" },
    {
      name: "qemu-guest-agent",
      for: /^pci .... 1af4:(1003|1043)/,
      why: "by which the virtual machine's host shuts it down",
    },
  ];

export interface Extension {
  readonly name: string;
  readonly why: string;
}

export function extensionsFor(parts: readonly Part[]): Extension[] {
  return extensions.flatMap(({ name, for: pattern, why }) => {
    const part = parts.find(({ id }) => pattern.test(id));
    return part ? [{ name: `siderolabs/${name}`, why: `${why}: ${part.name}` }] : [];
  });
}
