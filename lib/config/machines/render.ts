/**
 * Renders machine configs. talosctl runs with throwaway secrets, which are then replaced by
 * placeholders, so a rendered config can be shown and cached. `fillConfig` adds the real secrets.
 */
import { existsSync, statSync } from "node:fs";
import { basename, join } from "node:path";
import pMap from "p-map";
import { findTool } from "../../clients/tools.ts";
import {
  contractWithForm,
  defaultForm,
  deletion,
  documentsWith,
  documentWith,
  type Forms,
  generatedPaths,
  settingsInNonDefaultForm,
} from "../../machine-config/forms.ts";
import { advisesNewerDocument } from "../../machine-config/newer-settings.ts";
import { endpointIn, rawDocumentsIn } from "../../machine-config/parse.ts";
import { type Documents, valueAtPath } from "../../machine-config/read.ts";
import type { Form } from "../../machine-config/settings/row.ts";
import { ErrorCollector, type Problem } from "../../util/config-error.ts";
import { UserError } from "../../util/errors.ts";
import { writeAtomically } from "../../util/files.ts";
import { assertNotCommitted } from "../../util/git.ts";
import { docLink, isSourceCheckout, packageScript, projectRoot } from "../../util/paths.ts";
import { readExternalFile } from "../../util/reader.ts";
import { redacted } from "../../util/redact.ts";
import { sha256 } from "../../util/strings.ts";
import { minorOf } from "../../util/versions.ts";
import { replaceScalars, scalarsIn } from "../../util/yaml-scalars.ts";
import { checkTools } from "../check-tools.ts";
import { talosVersionOf } from "../node-versions.ts";
import type { Cluster, Node } from "../schema.ts";
import { type Bundle, bundleValues } from "../secrets/bundle.ts";
import {
  assertSecretsInPlace,
  isPlaceholder,
  kubernetesVersionPlaceholder,
  placeholdersBySecret,
  replaceValues,
  secretsByPlaceholder,
} from "../secrets/placeholders.ts";
import {
  embeddedReferencesIn,
  isReference,
  replaceEmbeddedReferences,
  type SecretsByReference,
} from "../secrets/references.ts";
import {
  extractSecrets,
  type GenerateOptions,
  generateConfig,
  generateSecrets,
  validateConfig,
} from "./generate.ts";
import { PatchError } from "./patch-error.ts";
import { type Patch, patchText } from "./patches.ts";
import { disableReadinessCheck } from "./readiness-check.ts";

interface RenderOptions extends GenerateOptions {
  readonly talosVersion: string;
  /** The platform to validate the config for. Without one it is not validated. */
  readonly validateFor?: string;
}

/** A machine config without secrets, and what `talosctl validate` warns of. */
interface Rendered {
  readonly config: string;
  readonly warnings: readonly string[];
}

/**
 * Renders every node's machine config without secrets, by hostname. The warnings are those that
 * talosctl has about the user's patches, each with the hostnames that it concerns.
 *
 * @throws {UserError} Names each patch that Talos refuses.
 */
export async function renderNodes(
  cluster: Cluster,
  patches: ReadonlyMap<string, readonly Patch[]>,
  { validate = true } = {},
): Promise<{ configs: Map<string, string>; warnings: Problem[] }> {
  const renderNode = async (node: Node) => {
    const settings = { ...cluster, ...node };
    const options = { ...settings, validateFor: validate ? settings.platform : undefined };
    const nodePatches = patches.get(node.hostname) ?? [];
    const [stackFilePatch] = nodePatches;
    const defaultsPatches = [
      ...(await convertDefaults(settings, stackFilePatch?.forms ?? {})),
      ...disableReadinessCheck(cluster, patches, node.hostname),
    ];
    const { config, warnings } = await renderCached(options, [...defaultsPatches, ...nodePatches]);
    const generated = [...defaultsPatches, ...nodePatches.filter(({ forms }) => forms)];
    const own = warnings.length > 0 ? await warningsWithOnly(options, generated) : [];
    const ofUser = warnings.filter(
      (warning) =>
        !own.includes(warning) && !advisesNewerDocument(warning, talosVersionOf(cluster, node)),
    );
    return { hostname: node.hostname, config, warnings: ofUser };
  };

  const errors = new ErrorCollector();
  const results = await pMap(cluster.nodes, (node) => errors.collectAsync(renderNode(node)), {
    concurrency: 4,
  });
  errors.throwIfAny();
  const nodes = results.filter((node) => node !== undefined);
  return {
    configs: new Map(nodes.map(({ hostname, config }) => [hostname, config])),
    warnings: [...new Set(nodes.flatMap(({ warnings }) => warnings))].map((warning) => ({
      path: nodes
        .filter(({ warnings }) => warnings.includes(warning))
        .map(({ hostname }) => hostname)
        .join(", "),
      detail: `talosctl warns of a patch: ${warning}`,
    })),
  };
}

/** Like `renderNodes`, without the warnings. */
export const renderConfigs = async (...args: Parameters<typeof renderNodes>) =>
  (await renderNodes(...args)).configs;

/** Returns the warnings about a config with only these patches. Empty if Talos refuses that config. */
async function warningsWithOnly(options: RenderOptions, patches: readonly Patch[]) {
  try {
    return (await renderCached(options, patches)).warnings;
  } catch (error) {
    if (error instanceof UserError) return [];
    throw error;
  }
}

/** Returns what talosctl generates without any patch. */
export const renderDefaults = async (options: RenderOptions): Promise<Documents> =>
  rawDocumentsIn((await renderCached(options, [])).config);

/**
 * Returns a patch that rewrites Talos's defaults in the form in which the user's patches have each
 * setting, because Talos refuses a setting that is in both.
 */
async function convertDefaults(options: RenderOptions, forms: Forms): Promise<Patch[]> {
  const documents: object[] = [];
  const defaults: Record<string, Documents> = {};
  for (const name of settingsInNonDefaultForm(forms, options.talosContract, options.role)) {
    const [from, to] = [defaultForm(name, options.talosContract), forms[name] as Form];
    documents.push(...generatedPaths(name, from).map((path) => documentWith(path, deletion)));
    // A cluster that names its own discovery service must not also register with the public one.
    if (name === "discovery" && to === "document") continue;

    const talosContract = contractWithForm(name, to);
    defaults[talosContract] ??= await renderDefaults({ ...options, talosContract });
    for (const path of generatedPaths(name, to)) {
      const value = valueAtPath(defaults[talosContract], path);
      if (value !== undefined) documents.push(documentWith(path, value));
    }
  }
  return documents.length > 0 ? [{ file: "Talos's defaults", text: patchText(documents) }] : [];
}

function once<T>(compute: () => T): () => T {
  let result: T | undefined;
  return () => (result ??= compute());
}

const digestOf = (value: unknown, encoding: "hex" | "base64" = "hex") =>
  sha256(JSON.stringify(value), encoding);

/** The modules that decide what a rendered config contains. */
const rendererModules = [
  "lib/config/machines/render.ts",
  "lib/config/machines/generate.ts",
  "lib/config/secrets/placeholders.ts",
  "lib/machine-config/settings.ts",
];

/** A part of every cache key, which changes whenever talosctl or the rendering code changes. */
const rendererDigest = once(() => {
  const talosctl = findTool("talosctl");
  // In the package, this file's name includes a hash of its code and of all that it imports.
  const code = isSourceCheckout
    ? rendererModules.map((path) => readExternalFile(packageScript(path)).toString())
    : basename(import.meta.filename);
  return digestOf([talosctl && statSync(talosctl).mtimeMs, code]);
});

/** The whole folder is checked, because it also holds the steps' compiled code. */
const cacheFolder = once(() => {
  const folder = join(projectRoot, "node_modules/.cache");
  assertNotCommitted(projectRoot, folder);
  return folder;
});

/** Renders a config through a disk cache, because most nodes do not change between previews. */
async function renderCached(options: RenderOptions, patches: readonly Patch[]): Promise<Rendered> {
  const { clusterName, endpoint, talosContract, kubernetesVersion, role, validateFor } = options;
  const inputs = [clusterName, endpoint, talosContract, kubernetesVersion, role, validateFor];
  const key = digestOf([rendererDigest(), inputs, patches.map(({ text }) => text)]);
  const file = join(cacheFolder(), "configs", key);
  if (existsSync(file)) return JSON.parse(readExternalFile(file).toString());

  await Promise.all([checkTools(["talosctl"], options.talosVersion), throwawaySecrets()]);
  const rendered = await render(options, patches).catch(async (error) => {
    if (!(error instanceof UserError) || patches.length === 0) throw error;
    const { file: path, text } = await findFailingPatch(options, patches);
    const hasMergeKey = scalarsIn(text).some(({ isKey, value }) => isKey && value === "<<");
    const hint = hasMergeKey ? "\nTalos refuses most merge keys (<<). Write their values out." : "";
    throw new PatchError([{ path, detail: error.message + hint }]);
  });
  // It has the decrypted values of `secure:` settings.
  writeAtomically(file, JSON.stringify(rendered), 0o600);
  return rendered;
}

/**
 * Returns the patch that talosctl refuses, which its error does not name. It bisects to
 * the patch with which that very error appears. A different error does not count, because an earlier
 * patch may be valid only together with a later one.
 */
async function findFailingPatch(options: RenderOptions, patches: readonly Patch[]) {
  const errorWith = (count: number) =>
    render(options, patches.slice(0, count)).then(
      () => undefined,
      ({ message }: Error) => message,
    );
  let [without, failing] = [0, patches.length];
  const error = await errorWith(failing);
  while (failing - without > 1) {
    const middle = Math.floor((without + failing) / 2);
    if ((await errorWith(middle)) === error) failing = middle;
    else without = middle;
  }
  return patches[failing - 1] as Patch;
}

// The secrets for later Talos versions include an RSA key, which takes about a second to generate.
const throwawaySecrets = once(() => generateSecrets("v1.6"));

/** Replaces the secretbox key with an AES-CBC key, as in clusters created before Talos 1.3. */
function withAescbcKey(bundle: Bundle): Bundle {
  const aescbcencryptionsecret = digestOf(bundle.cluster.secret, "base64");
  const { bootstraptoken } = bundle.secrets;
  return { ...bundle, secrets: { bootstraptoken, aescbcencryptionsecret } };
}

async function render(options: RenderOptions, patches: readonly Patch[]): Promise<Rendered> {
  const throwaway = await throwawaySecrets();
  const aescbc = withAescbcKey(throwaway);
  // talosctl gets either the secretbox or the AES-CBC key, but patches may refer to both.
  const bundle = { ...throwaway, secrets: { ...throwaway.secrets, ...aescbc.secrets } };
  const secrets = secretsByPlaceholder(bundle);
  const references = new Map<string, string>();
  const substitute = ({ value }: { value: string }) => {
    if (!isReference(value)) return secrets.get(value);
    // Use a dummy value for a 1Password or SOPS reference. Talos accepts base64 almost anywhere.
    const dummyValue = digestOf(value, "base64");
    references.set(dummyValue, value);
    return dummyValue;
  };
  const texts = patches
    .map(({ text }) => text.replaceAll(kubernetesVersionPlaceholder, options.kubernetesVersion))
    .map((text) => (/op:\/\/|ENC\[|<\w+\./.test(text) ? replaceScalars(text, substitute) : text));

  const usesAescbc = minorOf(options.talosContract) < minorOf("v1.3");
  const config = await generateConfig(options, usesAescbc ? aescbc : throwaway, texts);
  const warnings: string[] = [];
  const addWarning = (warning: string) =>
    warnings.push(
      [...references].reduce((text, [dummy, name]) => text.replaceAll(dummy, () => name), warning),
    );
  if (options.validateFor) {
    await validateConfig(config, options.validateFor, addWarning).catch((error) => {
      // The error may be about a dummy value. `fillConfig` validates again with the real values.
      if (references.size === 0) throw error;
    });
  }

  const placeholders = new Map([...placeholdersBySecret(bundle), ...references]);
  const rendered = replaceValues(config, (value) => placeholders.get(value));
  assertReplaced(rendered, placeholders);
  assertSecretsInPlace(rendered);
  return { config: rendered, warnings };
}

/** Checks that no throwaway value remains: it would reach the node instead of the real secret. */
function assertReplaced(rendered: string, placeholders: ReadonlyMap<string, string>): void {
  for (const [value, placeholder] of placeholders) {
    // PEM is indented in the config, so only single lines of it can be found.
    const lines = value.split("\n").filter((line) => !line.startsWith("-----"));
    if (lines.every((line) => rendered.includes(line)))
      throw new UserError(
        `${placeholder} must be a whole value, and cannot be a key or a part of a longer text`,
      );
  }
}

/**
 * Replaces a rendered config's placeholders and references with the real secrets.
 *
 * @throws {UserError} A secret is missing or unused, or Talos refuses a reference's value.
 */
export async function fillConfig(
  { hostname, role, platform = "metal" }: Pick<Node, "hostname" | "role" | "platform">,
  rendered: string,
  bundle: Bundle,
  values: SecretsByReference,
): Promise<string> {
  const secrets = secretsByPlaceholder(bundle);
  const used = new Set<string>();
  const secretOf = (value: string) => {
    const secret = secrets.get(value) ?? values.get(value);
    if (secret === undefined)
      throw new UserError(
        `${hostname}: the secrets have no value for ${value}${adviseOnKeys(value)}`,
      );
    used.add(value.replace(", PEM", ""));
    return secret;
  };
  // Only a full parse keeps a text's indentation. Secrets are not searched for further references.
  const hasEmbedded = (text: string) => embeddedReferencesIn(text).length > 0;
  const fillWhole = (value: string) =>
    isPlaceholder(value) || isReference(value) ? secretOf(value) : undefined;
  const config = hasEmbedded(rendered)
    ? replaceScalars(rendered, ({ value, untrimmedValue, isKey }) => {
        if (isKey) return undefined;
        return hasEmbedded(value)
          ? replaceEmbeddedReferences(untrimmedValue, secretOf)
          : fillWhole(value);
      })
    : replaceValues(rendered, fillWhole);

  const unused = bundleValues(bundle).find(([key]) => !used.has(`<${key}>`));
  if (role === "controlplane" && unused) {
    throw new UserError(
      `${hostname}: its machine config does not use ${unused[0]} of the cluster's secrets` +
        (adviseOnKeys(unused[0]) || ". Remove the patch that replaces or deletes it."),
    );
  }
  if ([...used].some(isReference)) {
    await validateConfig(config, platform).catch(({ message }: Error) => {
      throw new UserError(`${hostname}: ${hideFilledText(message, rendered)}`);
    });
  }
  return config;
}

/** talosctl uses one key for Secrets, and a cluster from before Talos 1.3 may have either or both. */
const adviseOnKeys = (key: string) =>
  key.includes("encryptionsecret")
    ? ". Check that talosContract is the version that created the cluster. If its key for Secrets " +
      `has changed since, add a patch: see ${docLink("guides/secrets.md#an-old-clusters-secrets")}`
    : "";

/**
 * Hides what a message quotes, unless the config had it before it was filled. Talos may quote only
 * a part of a value, such as what follows a colon, which the output filter would not recognize.
 */
const hideFilledText = (message: string, rendered: string) =>
  message.replace(/"(?:[^"\\]|\\.)*"|`[^`]*`/g, (quoted) =>
    rendered.includes(quoted.slice(1, -1)) ? quoted : redacted,
  );

/**
 * Renders a minimal config that Talos 1.12 and 1.13 accept, so that such a machine can be upgraded
 * before it gets its real config. It has the hostname and the Talos API's CA, and uses DHCP.
 */
export async function renderForOlderTalos(
  { hostname, role }: Pick<Node, "hostname" | "role">,
  machineConfig: string,
): Promise<string> {
  const talosContract = "v1.12";
  const [real, throwaway] = await Promise.all([
    extractSecrets(machineConfig) as Promise<Bundle>,
    throwawaySecrets(),
  ]);
  // talosctl needs the CAs' keys, which a worker's config lacks.
  const secrets =
    role === "controlplane"
      ? real
      : { ...real, secrets: { ...throwaway.secrets, ...real.secrets }, certs: throwaway.certs };
  const endpoint = endpointIn(machineConfig) ?? "";
  const config = await generateConfig(
    { clusterName: hostname, endpoint, talosContract, kubernetesVersion: "v1.35.0", role },
    secrets,
    [patchText(documentsWith("document", { automaticHostname: "off", hostname }))],
  );
  return config.replaceAll(throwaway.certs.os.crt, real.certs.os.crt);
}
