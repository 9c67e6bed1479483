/** Tells the installer images of Sidero Labs and Image Factory from those that a user has built. */
import { type Documents, readSetting } from "./read.ts";

/** Matches `<host>/[<path>/][<platform>-]installer[-secureboot]/<schematic ID>`. */
export const factoryImage =
  /^([^/]+)\/(?:.*\/)?(?:([\w-]+)-)?installer(-secureboot)?\/([0-9a-f]{64})/;

/** Matches Sidero Labs' own installer, in any registry that mirrors it. */
const officialImage = /\/(siderolabs|talos-systems)\/installer[:@]/;

/** Whether an installer image comes from neither Sidero Labs nor an Image Factory. */
export const isCustomInstaller = (image: string) =>
  image !== "" && !factoryImage.test(image) && !officialImage.test(image);

/** Returns the installer image that a config names, if it is a custom image. */
export const customInstallerIn = (config: Documents): string | undefined =>
  [String(readSetting(config, "installerImage") ?? "")].find(isCustomInstaller);

/** Removes the suffix of a custom build from a Talos version, as in `v1.13.9-zfs`. */
export const releaseOf = (version: string) =>
  /^v\d+\.\d+\.\d+(-(alpha|beta|rc)\.\d+)?/.exec(version)?.[0] ?? version;

/** What the import and `phoebe validate` say about a custom installer image. */
export const customInstallerAdvice =
  "phoebe upgrades only to images from Image Factory, and replaces a custom image only if you " +
  "set an override. Add the custom image's contents to the schematic, then remove the image " +
  "from the patch";

/** Whether an installer image from Image Factory is for this platform, such as `nocloud`. */
export const isForPlatform = (image: string, platform: string) =>
  image.includes(`/${platform}-installer`);
