/**
 * Where Talos keeps each setting of a machine config, and what is true of it. No other code spells
 * out a path or a document's kind: it names a row, or asks for a fact about a path (`lookup.ts`).
 * `read.ts` reads a row's value from a config. Only the fields of a value that was read, such as an
 * encryption key's `slot`, are named where they are used. Example patches, in errors and in a new
 * stack, are written out too.
 *
 * A fact about a path also holds below it. Rows go from the general to the particular, and where
 * two state the same fact about a path, the later one wins. A setting without a row has no facts,
 * so an edit of it is expected to restart services and gets try mode.
 *
 * A document kind is known if a row spells it out, without `*`. No fact makes phoebe less careful
 * with any other kind, or makes it reboot: see `impact.ts`.
 *
 * The rows are in `settings/`. They import no package, because the CI job that formats plans
 * installs none.
 *
 * @see https://github.com/siderolabs/talos/tree/v1.15.0/pkg/machinery/config/types
 * @see https://docs.siderolabs.com/talos/v1.15/reference/configuration
 */

import { additionRows } from "./settings/additions.ts";
import { clusterRows } from "./settings/cluster.ts";
import { kubeletRows } from "./settings/kubelet.ts";
import { machineRows } from "./settings/machine.ts";
import { networkRows } from "./settings/network.ts";
import type { Setting } from "./settings/row.ts";

const table = { ...machineRows, ...kubeletRows, ...networkRows, ...clusterRows, ...additionRows };

/** The name of a row, such as `kubeletImage`. */
export type SettingName = keyof typeof table;

/** The names of the rows that have a field. */
export type SettingWith<Field extends keyof Setting> = {
  [Name in SettingName]: Field extends keyof (typeof table)[Name] ? Name : never;
}[SettingName];

/** The table, by name. */
export const settings: {
  readonly [Name in SettingName]: Setting &
    Required<Pick<Setting, keyof (typeof table)[Name] & keyof Setting>>;
} = table;

/** Keys that mean the same in whichever setting they are. Each matches a dotted path. */
export const anywhere = {
  /** As {@link Facts.freeForm}. */
  freeForm: /\.(env|extraArgs|extraTags|extraManifestHeaders)$/,
  /** As {@link Facts.public}: a document's name, and keys that only name a thing or a type. */
  public: /^[A-Z]\w+\.name$|\.(kind|apiVersion|interface|link|protocol|ingress|provider)$/,
  /** As {@link Facts.secret}: the private half of a key pair. */
  secret: /\.(clientIdentity|ca|\w+CA|serviceAccount)\.key$/,
  /** A mapping whose keys the user chooses, and which a node publishes. It matches a single key. */
  publishedMapping: /^(node)?(labels|annotations|taints|sysctls|sysfs|params)$/i,
  /**
   * Where an address can be a secret reference. Elsewhere Talos and phoebe parse the address, and
   * do so before any reference is resolved.
   */
  takesAnyText:
    /SANs\.\d+$|\.(env|variables|extraArgs|node(Labels|Annotations)|annotations|labels)\./,
  /**
   * A single key below which a patch or a `talconfig.yaml` only describes hardware, or picks an option.
   */
  optionKey:
    /^(apiVersion|kind|op|path|schematic|provisioning|filesystem|installDisk\w*|deviceSelectors?|selector|bond\w*|xmitHashPolicy|interface|link|links)$/,
  /** Pods and udev rules, whose text may have variables that another program substitutes. */
  hasOwnVariables: /(^|\.)(pods?|udev|rules)\b/,
};
