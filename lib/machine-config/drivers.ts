/** Which drivers an image and a config provide, and so which of them an edit removes or adds. */

import { extensionsIn } from "./extensions.ts";
import { isWithoutDriver } from "./image-traits.ts";
import { schematicArgumentsOf } from "./kernel-arguments.ts";
import { documentsIn } from "./parse.ts";
import { readAll } from "./read.ts";

/** A node's schematic and machine config, both as YAML. */
export interface System {
  readonly schematic: string;
  readonly config: string;
}

/**
 * The drivers whose extension, or whose resource on a Node, does not have the driver's name.
 *
 * @see https://github.com/siderolabs/extensions
 */
const otherNames: Readonly<Record<string, { extension?: RegExp; resource?: RegExp }>> = {
  amdgpu: { resource: /^amd\.com\// },
  apex: { extension: /gasket/, resource: /coral|tpu/ },
  cxgb4: { extension: /chelsio-drivers/ },
  hailo: { extension: /hailort/ },
  intel_vpu: { extension: /intel-npu/, resource: /^npu\.intel\.com\// },
  mei_me: { extension: /^mei$/ },
  nvidia: { extension: /nonfree-kmod-nvidia|nvidia-open-gpu-kernel-modules/ },
  xe: { extension: /^xe$/ },
};

const asModule = (name: string) => name.replaceAll("-", "_");
const hasWord = (text: string, word: string) =>
  `_${text.replace(/\W/g, "_")}_`.includes(`_${asModule(word)}_`);

const modulesIn = (config: string) =>
  readAll(documentsIn(config), "kernelModuleNames").map((name) => asModule(String(name)));

/** Whether an edit takes away a driver's extension or its module, or puts it on a blacklist. */
export function removesDriver(driver: string, before: System, after: System): boolean {
  const { extension } = otherNames[driver] ?? {};
  const hasExtension = ({ schematic }: System) =>
    extensionsIn(schematic).some((name) => extension?.test(name) ?? hasWord(name, driver));
  const hasModule = ({ config }: System) => modulesIn(config).includes(asModule(driver));
  const mayLoad = ({ schematic }: System) =>
    !schematicArgumentsOf(schematic)
      .flatMap((each) => /^(?:module_|modprobe\.)blacklist=(.*)/.exec(each)?.[1]?.split(",") ?? [])
      .some((name) => asModule(name) === asModule(driver));
  return [hasExtension, hasModule, mayLoad].some((holds) => holds(before) && !holds(after));
}

/** Whether an edit adds an extension or a kernel module that may be a device's driver. */
export function mayAddDriver(before: System, after: System): boolean {
  const partsOf = ({ schematic, config }: System) => [
    ...extensionsIn(schematic),
    ...modulesIn(config),
  ];
  const earlier = partsOf(before);
  return partsOf(after).some((name) => !earlier.includes(name) && !isWithoutDriver(name));
}

/** Whether a Node's resource, such as `gpu.intel.com/xe`, stands for the devices of a driver. */
export const isResourceOf = (driver: string, resource: string): boolean =>
  otherNames[driver]?.resource?.test(resource) ?? hasWord(resource, driver);
