/** What in a Talos image decides whether a machine boots, and which links it has. */
import { parse } from "yaml";
import { stringsIn, valueAt } from "../util/values.ts";

/** The extensions that are known to bring neither a network driver nor a link of their own. */
const withoutLinks =
  /ucode|i915|amdgpu|nvidia|-tools$|guest-agent|vmtoolsd|zfs|btrfs|drbd|nfs|fuse|nut-client|gvisor|kata|crun|spin|wasm|binfmt|uinput|mei$|mdadm|nvme-cli|gasket|v4l/;

/**
 * Lists an image's platform, its board's overlay, and the extensions and kernel arguments that can
 * add or rename a link. Two images with the same traits find the same links.
 *
 * @param schematic - YAML. Empty if the image does not say.
 */
export function imageTraitsOf(platform: string, schematic: string): string[] {
  const content = parse(schematic);
  const customization = (...keys: string[]) =>
    stringsIn(valueAt(content, "customization", ...keys));
  return [
    `platform ${platform}`,
    ...stringsIn(valueAt(content, "overlay", "name")).map((name) => `overlay ${name}`),
    ...customization("systemExtensions").filter((name) => !withoutLinks.test(name)),
    // Only the names, because a value may be secret.
    ...customization("extraKernelArgs").flatMap(
      (argument) => /^-?(net\.\w+|ifname|bond|bridge|vlan|ip|pci)\b/.exec(argument)?.[0] ?? [],
    ),
  ].sort();
}
