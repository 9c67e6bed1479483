/** Shared by the unit and integration tests named talos-support.test.ts. */

import { truncateToMinor } from "../../../lib/util/versions.ts";
import { defaultSettings } from "../../support/project.ts";

export const settingsOf = (talosVersion: string, kubernetesVersion: string) => ({
  ...defaultSettings,
  talosVersion,
  talosContract: truncateToMinor(talosVersion),
  kubernetesVersion,
});
