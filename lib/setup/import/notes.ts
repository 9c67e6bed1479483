/** What the user should know or check after an import. */
import { legacyKeysGuide } from "../../config/machines/patch-checks.ts";
import type { Cluster } from "../../config/schema.ts";
import { seemsToContainSecret } from "../../config/secrets/detection.ts";
import { deploysKubeProxy } from "../../machine-config/addons.ts";
import { ignoredPathsIn } from "../../machine-config/forms.ts";
import { customInstallerAdvice } from "../../machine-config/installer.ts";
import { imageSettings, versionOfImage } from "../../machine-config/kubernetes-images.ts";
import { pathOf } from "../../machine-config/lookup.ts";
import { documentsIn } from "../../machine-config/parse.ts";
import { readSetting } from "../../machine-config/read.ts";
import type { Problem } from "../../util/config-error.ts";
import { docLink } from "../../util/paths.ts";
import { findSupportWarning } from "../../util/versions.ts";
import { installerIn, talosImageOf } from "./images.ts";
import type { SourceNode } from "./read.ts";
import { endpointOf } from "./stack-values.ts";

/** Something that the user has to do after an import, unless it is only information. */
export interface Note extends Problem {
  readonly isInformation?: boolean;
}

const installerNote =
  "pulumi up updates the config's installer image, which does not affect a running node";

/** Returns notes about the nodes. Those with the same note are listed together. */
export function nodeNotes(
  cluster: Cluster,
  nodes: readonly SourceNode[],
  installerImages: ReadonlyMap<string, string>,
): Note[] {
  const notes = nodes.flatMap((node) =>
    [
      ...talosNotes(cluster, node, installerImages.get(node.hostname)),
      ...kubernetesNotes(cluster, node),
    ].map((note) => ({ hostname: node.hostname, note })),
  );
  return [...Map.groupBy(notes, ({ note }) => note)].map(([detail, group]) => ({
    path: group.map(({ hostname }) => hostname).join(", "),
    detail,
    isInformation: detail === installerNote,
  }));
}

function* talosNotes(
  cluster: Cluster,
  node: SourceNode,
  declaredImage?: string,
): Generator<string> {
  const image = installerIn(node.documents);
  const { customInstaller } = talosImageOf(node);
  if (customInstaller)
    yield `a patch keeps the custom installer image ${customInstaller}. ${customInstallerAdvice}`;
  else if (node.schematic?.id === "") {
    yield "it runs a custom Talos image, which phoebe replaces only if you set an override. Add " +
      "the custom image's contents to the schematic";
  }
  if (!readSetting(node.documents, "install"))
    yield "a patch deletes the install section, so installDisk has no effect";
  else if (image !== declaredImage && !customInstaller) yield installerNote;

  if (readSetting(documentsIn(node.text), "systemExtensions")) {
    yield `pulumi up removes ${pathOf("systemExtensions", "legacy")}, which Talos ignores. If you ` +
      "need those extensions, add them to the schematic";
  }

  for (const path of ignoredPathsIn(documentsIn(node.text)))
    yield `pulumi up removes ${path}, which Talos ignores in this config. See ${legacyKeysGuide}`;

  if (!readSetting(node.documents, "hostname")) {
    yield "its config does not set the hostname, so a reinstall may change it. To keep the " +
      "hostname fixed, remove the patch that deletes the hostname";
  }

  const { talosVersion } = cluster.nodes.find(({ hostname }) => hostname === node.hostname) ?? {};
  if (talosVersion) {
    yield `already on Talos ${talosVersion}. To finish the upgrade, raise phoebe:talosVersion and ` +
      "remove talosVersion from the nodes in the stack file";
  }
  const support = findSupportWarning(talosVersion ?? cluster.talosVersion);
  if (support) yield support;
}

function* kubernetesNotes(cluster: Cluster, { role, documents }: SourceNode): Generator<string> {
  const endpoint = endpointOf(documents);
  if (endpoint !== cluster.endpoint) yield `a patch overrides phoebe:endpoint with ${endpoint}`;

  for (const [component, setting] of Object.entries(imageSettings)) {
    if (role === "worker" && component !== "kubelet") continue;
    if (component === "kube-proxy" && !deploysKubeProxy(documents)) continue;
    const image = String(readSetting(documents, setting) ?? "");
    if (!image) yield describeDefaultImage(component);
    else if (versionOfImage(image) !== cluster.kubernetesVersion || image.includes("@"))
      yield `a patch pins ${component} to ${image}. Remove the image from the patch before you ` +
        "upgrade Kubernetes";
  }
}

/** Deleting a component's settings does not switch it off, even if they are a whole document. */
function describeDefaultImage(component: string): string {
  return (
    `its config has no image for ${component}, so Talos runs it with a default image, whatever ` +
    "kubernetesVersion says. Remove the deletion from the patch before you upgrade Kubernetes"
  );
}

/** Warns about files to be committed that hold a secret which could not be extracted. */
export function plaintextNotes(
  files: ReadonlyMap<string, string>,
  secrets: readonly string[],
): Problem[] {
  // Some users encrypt a whole file of variables, including their versions.
  const hidden = secrets.filter((secret) => secret.length > 3 && !/^v\d[\d.]+$/.test(secret));
  return [...files].flatMap(([path, text]) => {
    if (path.includes("/schematic") && seemsToContainSecret(text))
      return { path, detail: "may contain a secret in plain text. Review it before you commit it" };
    // The stack file has not been formatted yet, so its lines are not known.
    const isStackFile = !path.includes("/");
    const lines = text
      .split("\n")
      .flatMap((line, index) => (hidden.some((secret) => line.includes(secret)) ? index + 1 : []));
    if (!hidden.some((secret) => text.includes(secret))) return [];
    const remedy = isStackFile
      ? `To encrypt a setting, see ${docLink("guides/secrets.md#encrypt-a-setting")}`
      : "The import cannot replace a YAML key, a hostname or a network address with a reference";
    return {
      path: isStackFile || lines.length === 0 ? path : `${path}:${lines.join(",")}`,
      detail:
        "has a value in plain text that you keep encrypted or out of git. Review the file " +
        `before you commit it. ${remedy}`,
    };
  });
}
