import { parse, stringify } from "yaml";

const pick = (value: object | undefined, keys: readonly string[]) =>
  Object.fromEntries(Object.entries(value ?? {}).filter(([key]) => keys.includes(key)));

/**
 * Returns a schematic as the official Talos plugin 0.8.1 posts it. That plugin decodes it into the
 * types of Image Factory 1.1.0, which silently drops newer keys.
 *
 * @see https://github.com/siderolabs/image-factory/blob/v1.1.0/pkg/schematic/schematic.go
 */
export function reencodeSchematic(text: string): string {
  const { overlay, customization } = parse(text) ?? {};
  return stringify({
    overlay,
    customization: {
      ...pick(customization, ["extraKernelArgs", "meta", "systemExtensions", "bootloader"]),
      secureboot: pick(customization?.secureboot, ["includeWellKnownCertificates"]),
    },
  });
}
