/** Recommends Talos system extensions for the hardware that `phoebe init` finds. */

/** A hardware component. PCI IDs are class, vendor:device, driver: `pci 0300 8086:a7a0 i915`. */
export interface Device {
  readonly id: string;
  readonly name: string;
}

interface Rule extends Extension {
  /** Matches the ID of a device that needs the extension. */
  readonly pattern: RegExp;
}

const gpuReason = "GPU driver and firmware";
const nvidiaReason = "GPU driver";
const networkReason = "network card firmware";
/** The PCI device IDs of Intel's GPUs from Lunar Lake and Battlemage on. */
const xeDeviceIds = "(64[2ab]0|b0[89ab].|d7[45].|e2..|fd8.)";

/**
 * The system extensions that hardware needs to work, or to work well. Sources:
 * - github.com/siderolabs/extensions: each extension's contents
 * - include/drm/intel/pciids.h of the kernel: which of Intel's GPUs has which driver
 * - docs.siderolabs.com, hardware and drivers: NVIDIA's GPUs
 */
const rules: readonly Rule[] = [
  { name: "intel-ucode", pattern: /^cpu .*Intel/, why: "CPU microcode updates" },
  {
    name: "amd-ucode",
    pattern: /^cpu .*(AMD|Advanced Micro Devices)/,
    why: "CPU microcode updates",
  },
  { name: "i915", pattern: new RegExp(`^pci 03.. 8086:(?!${xeDeviceIds})`), why: gpuReason },
  { name: "xe", pattern: new RegExp(`^pci 03.. 8086:${xeDeviceIds}`), why: gpuReason },
  {
    name: "mei",
    pattern: /^pci 03.. 8086:(56|e2)/,
    why: "Management Engine driver, which Intel Arc GPUs require",
  },
  { name: "amdgpu", pattern: /^pci 03.. 1002:/, why: gpuReason },
  {
    name: "nvidia-open-gpu-kernel-modules-lts",
    pattern: /^pci 03.. 10de:(1[ef]|[23])/,
    why: nvidiaReason,
  },
  { name: "nonfree-kmod-nvidia-lts", pattern: /^pci 03.. 10de:1[3-9a-d]/, why: nvidiaReason },
  {
    name: "nvidia-container-toolkit-lts",
    pattern: /^pci 03.. 10de:(1[3-9a-f]|[23])/,
    why: "lets containers use the GPU",
  },
  { name: "realtek-firmware", pattern: /^pci 02.. 10ec:|^link r8152/, why: networkReason },
  { name: "intel-ice-firmware", pattern: /^pci 02.. 8086:.... ice/, why: networkReason },
  { name: "bnx2-bnx2x", pattern: /^pci 02.. 14e4:.... bnx2/, why: networkReason },
  {
    name: "qlogic-firmware",
    pattern: /^pci 0[12c].. 1077:/,
    why: "network or storage adapter firmware",
  },
  { name: "chelsio-drivers", pattern: /^pci 02.. 1425:/, why: "network card driver" },
  { name: "chelsio-firmware", pattern: /^pci 02.. 1425:/, why: networkReason },
  { name: "gasket-driver", pattern: /^pci .... 1ac1:089a/, why: "accelerator driver" },
  { name: "hailort", pattern: /^pci .... 1e60:/, why: "accelerator driver" },
  {
    name: "qemu-guest-agent",
    pattern: /^pci .... 1af4:(1003|1043)/,
    why: "lets the hypervisor shut down the virtual machine",
  },
];

/** A recommended system extension, with the reason to show to the user. */
export interface Extension {
  readonly name: string;
  readonly why: string;
}

/** Recommends system extensions for a machine's hardware. */
export function extensionsFor(devices: readonly Device[]): Extension[] {
  return rules.flatMap(({ name, pattern, why }) => {
    const device = devices.find(({ id }) => pattern.test(id));
    return device ? [{ name: `siderolabs/${name}`, why: `${why}: ${device.name}` }] : [];
  });
}
