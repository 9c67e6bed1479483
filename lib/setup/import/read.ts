/** Normalizes the machine configs to import, and separates the cluster's secrets from them. */

import { basename } from "node:path";
import pMap from "p-map";
import { stringify } from "yaml";
import { argv } from "../../clients/arguments.ts";
import { runProgram } from "../../clients/process.ts";
import { findPostQuantumProblem } from "../../clients/talos/ca.ts";
import { extractSecrets } from "../../config/machines/generate.ts";
import { shortName } from "../../config/machines/patch-checks.ts";
import { toClusterName } from "../../config/previous-tools.ts";
import type { Node } from "../../config/schema.ts";
import { type Bundle, bundleSchema, privateValuesOf } from "../../config/secrets/bundle.ts";
import {
  isPlaceholder,
  placeholdersBySecret,
  replaceValues,
} from "../../config/secrets/placeholders.ts";
import { embeddedReferencesIn, isReference } from "../../config/secrets/references.ts";
import {
  type Forms,
  formsOf,
  ignoredPathsIn,
  settingUsagesIn,
  withoutPaths,
} from "../../machine-config/forms.ts";
import { pathOf } from "../../machine-config/lookup.ts";
import { documentsIn, type Role, rawDocumentsIn, roleIn } from "../../machine-config/parse.ts";
import { type Documents, readSetting } from "../../machine-config/read.ts";
import { parseWith } from "../../util/config-error.ts";
import { UserError } from "../../util/errors.ts";
import { toPortableJson } from "../../util/quote.ts";
import { redacted, registerSecrets } from "../../util/redact.ts";
import { valueAt } from "../../util/values.ts";
import { parseDocuments } from "../../util/yaml.ts";
import { scalarsIn } from "../../util/yaml-scalars.ts";

/** A machine config with its secrets. The optional facts are known only from a running node. */
export interface FoundConfig {
  /** The file's path, or the node's address. */
  readonly source: string;
  /** The machine config, as YAML. */
  readonly text: string;
  readonly hostname?: string;
  readonly address?: string;
  readonly arch?: Node["arch"];
  readonly talosVersion?: string;
  readonly platform?: string;
  readonly secureBoot?: boolean;
  /** The device that Talos is installed on. */
  readonly systemDisk?: string;
  /** The running image's schematic. Only newer images report its text. */
  readonly schematic?: { readonly id: string; readonly text?: string };
}

/** A node to import. */
export interface SourceNode extends FoundConfig {
  readonly hostname: string;
  /** Whether the hostname is only its file's name, which the user has to confirm. */
  readonly isNamedAfterFile: boolean;
  readonly role: Role;
  /** Its config, with placeholders for the cluster's secrets. */
  readonly documents: Documents;
  /** The form in which it has each setting. */
  readonly forms: Forms;
}

/** The nodes to import, and their cluster's secrets. */
export interface ImportSource {
  readonly nodes: readonly SourceNode[];
  /** The first control plane node, which the cluster-wide settings are taken from. */
  readonly primary: SourceNode;
  readonly bundle: Bundle;
}

/**
 * Parses the machine configs, and replaces the cluster's secrets in them with placeholders.
 *
 * @throws {UserError} If a config is unreadable or from another cluster, if all are workers', or if
 * a worker's config would get it secrets that it does not have.
 */
export async function readConfigs(found: readonly FoundConfig[]): Promise<ImportSource> {
  const configs = await pMap(found.flatMap(unwrapResources), normalize, { concurrency: 2 });
  const controlPlane = configs.find(({ text }) => roleIn(text) === "controlplane");
  if (!controlPlane)
    throw new UserError("Include a control plane node: only its config has the cluster's secrets.");

  assertOneControlPlane(configs);
  for (const config of configs) if (roleIn(config.text) === "worker") assertNoReferences(config);

  const bundle = await secretsOf(controlPlane.text);
  const primary = readNode(controlPlane, bundle, {});
  // Where a node lacks a setting, such as a worker without labels, assume that it uses the legacy
  // v1alpha1 key if the primary node does.
  const legacy = Object.entries(primary.forms).filter(([, form]) => form === "legacy");
  const nodes = configs.map((config) => readNode(config, bundle, Object.fromEntries(legacy)));
  return { nodes, primary, bundle };
}

/**
 * Checks that all configs with the control plane's role have the same key of the Talos CA. A worker
 * can report any role, but does not have that key.
 *
 * @throws {UserError} Names two configs that differ.
 */
export function assertOneControlPlane(configs: readonly FoundConfig[]): void {
  const keyOf = ({ text }: FoundConfig) => readSetting(documentsIn(text), "talosCaKey");
  const [first, ...others] = configs.filter(({ text }) => roleIn(text) === "controlplane");
  const other = first && others.find((config) => keyOf(config) !== keyOf(first));
  if (!other) return;
  throw new UserError(
    `${first.source} and ${other.source} both have a control plane config, but with different ` +
      "keys of the Talos CA. Finish any rotation of that CA. Otherwise one of them belongs to " +
      "another cluster, or is a worker that lies about its role: import without it, with --only.",
  );
}

/**
 * Checks that a worker's config has no text that phoebe would replace with a secret. It would be
 * copied into a patch, and `pulumi up` would then send that secret to the worker.
 */
function assertNoReferences({ source, text }: FoundConfig): void {
  const found = scalarsIn(text).find(
    ({ value }) =>
      isPlaceholder(value.trim()) ||
      isReference(value.trim()) ||
      embeddedReferencesIn(value).length > 0,
  );
  if (!found) return;
  throw new UserError(
    `${source} is a worker, and ${toPortableJson(found.path)} in its config is a placeholder or a ` +
      "reference, which pulumi up would replace with a secret. Nothing was written. Remove the " +
      "value from that config. If you did not put it there, do not trust the node.",
  );
}

/** Returns the cluster's secrets from a control plane node's config. */
export async function secretsOf(config: string): Promise<Bundle> {
  const subject = "the secrets in the control plane's machine config";
  const bundle = parseWith(bundleSchema, await extractSecrets(config), subject, { secret: true });
  registerSecrets(privateValuesOf(bundle));
  const problem = findPostQuantumProblem(bundle.certs.os.crt);
  if (problem) throw new UserError(`The cluster cannot be imported: ${problem}.`);
  return bundle;
}

/**
 * Extracts the active configs from the output of `talosctl get machineconfig -o yaml`, which also
 * has the persisted ones. A plain machine config is returned unchanged.
 */
function unwrapResources(found: FoundConfig): FoundConfig[] {
  if (!/^spec:/m.test(found.text)) return [found];
  const active = parseDocuments(found.source, found.text, { secret: true })
    .filter(({ content }) => valueAt(content, "metadata", "id") === "v1alpha1")
    .map(({ content }) => valueAt(content, "spec"))
    .map((spec) => ({ ...found, text: typeof spec === "string" ? spec : stringify(spec) }));
  return active.length > 0 ? active : [found];
}

/**
 * Re-encodes a config, so that it can be compared with rendered ones. An empty patch makes talosctl
 * encode durations, sizes and modes as it does when rendering.
 */
async function normalize(found: FoundConfig): Promise<FoundConfig> {
  const emptyPatch = `${pathOf("machineSection", "legacy")}: {}`;
  const args = argv`machineconfig patch /dev/stdin --patch ${emptyPatch}`;
  try {
    return { ...found, text: await runProgram("talosctl", args, { inputs: [found.text] }) };
  } catch (error) {
    // A mistake in the YAML is reported with its cause, which talosctl does not give.
    parseDocuments(found.source, found.text, { secret: true });
    const reason = withoutValues((error as Error).message, found.text);
    throw new UserError(`talosctl cannot read ${found.source}: ${reason}`);
  }
}

/** Removes the values that a decoding error quotes from a config, since any may be a secret. */
function withoutValues(message: string, config: string): string {
  const [reason = "", excerpt] = message.split(/(?<=unknown keys found during decoding:)/);
  if (excerpt === undefined) return reason.replace(/`.*?`(?= into )/g, redacted);

  const keys = new Set(scalarsIn(config).flatMap(({ isKey, value }) => (isKey ? [value] : [])));
  const quotedKeys = excerpt.match(/[\w./-]+(?=:)/g)?.filter((word) => keys.has(word)) ?? [];
  return `${reason} ${quotedKeys.join(", ")} (listed with their parent keys)`;
}

function readNode(found: FoundConfig, bundle: Bundle, inheritedForms: Forms): SourceNode {
  const placeholders = placeholdersBySecret(bundle);
  const documents = withoutIgnoredSettings(
    rawDocumentsIn(replaceValues(found.text, (value) => placeholders.get(value))),
  );
  if (readSetting(documents, "machineToken") !== "<trustdinfo.token>")
    throw new UserError(`${found.source} belongs to another cluster: its secrets differ.`);

  const hostname = found.hostname ?? readSetting(documents, "hostname");
  const usages = settingUsagesIn(documents.values()).filter(({ value }) => value !== null);
  return {
    ...found,
    hostname: shortName(String(hostname ?? basename(found.source))),
    isNamedAfterFile: hostname === undefined,
    role: readSetting(documents, "role") === "worker" ? "worker" : "controlplane",
    documents,
    forms: { ...inheritedForms, ...formsOf(usages) },
  };
}

/** Leaves out what Talos ignores, and a stack refuses. */
const withoutIgnoredSettings = (documents: Documents) =>
  withoutPaths(documents, [pathOf("systemExtensions", "legacy"), ...ignoredPathsIn(documents)]);

/** Returns the cluster's name as a stack file allows it. A patch keeps the original spelling. */
export function clusterNameOf({ primary }: ImportSource): string {
  const name = readSetting(primary.documents, "clusterName");
  return toClusterName(String(name ?? ""));
}
