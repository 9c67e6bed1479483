/** Finds mistakes in a node's patches that talosctl would accept, or would not explain. */

import { apiServerPort } from "../../clients/credentials.ts";
import {
  defaultForm,
  documentSince,
  settingPaths,
  type Usage,
  valueInDocument,
} from "../../machine-config/forms.ts";
import { docLink } from "../../util/paths.ts";
import { isMapping } from "../../util/yaml.ts";
import type { Node } from "../schema.ts";

/** A setting that a patch writes or deletes, with the file of that patch. */
export interface FileUsage extends Usage {
  readonly file: string;
}

interface PatchFile {
  readonly file: string;
  readonly documents: readonly unknown[];
}

/** What to use instead of legacy v1alpha1 keys that Talos's newer documents renamed or dropped. */
const replacements: Readonly<Record<string, string>> = {
  "machine.kubelet.extraMounts":
    "a UserVolumeConfig, which the kubelet sees at /var/mnt/<name> (KubeletConfig has no mounts)",
  "machine.kubelet.extraConfig": "KubeletConfig.config",
  "machine.kubelet.credentialProviderConfig": "KubeCredentialProviderConfig",
  "machine.kubelet.nodeIP": "KubeNodeConfig.nodeIP",
  "machine.kubelet.registerWithFQDN": "KubeNodeConfig.registerWithFQDN",
  "machine.kubelet.skipNodeRegistration": "KubeNodeConfig.skipNodeRegistration",
  "machine.nodeLabels": "KubeNodeConfig.labels",
  "machine.nodeAnnotations": "KubeNodeConfig.annotations",
  "machine.nodeTaints": "KubeNodeConfig.taints",
  "machine.install.disk": "installDisk in the stack file",
  "machine.install.diskSelector": "installDisk in the stack file",
  "machine.install.wipe": "UnattendedInstallConfig.provisioning.wipe",
  "machine.install.extraKernelArgs": "customization.extraKernelArgs in the schematic",
  "machine.install.extensions": "customization.systemExtensions in the schematic",
  "machine.network.nameservers": "ResolverConfig.nameservers",
  "machine.network.searchDomains": "ResolverConfig.searchDomains.domains",
  "machine.network.disableSearchDomain": "ResolverConfig.searchDomains.disableDefault",
  "cluster.allowSchedulingOnControlPlanes": "allowSchedulingOnControlPlanes in the stack file",
  "cluster.allowSchedulingOnMasters": "allowSchedulingOnControlPlanes in the stack file",
  "cluster.serviceAccount": "KubeServiceAccountConfig",
  "cluster.apiServer.certSANs": "KubeAPIServerConfig.certExtraSANs",
  "cluster.apiServer.admissionControl": "KubeAdmissionControlConfig",
  "cluster.apiServer.auditPolicy": "KubeAuditPolicyConfig",
  "cluster.apiServer.authorizationConfig": "KubeAuthorizerConfig",
  "cluster.network.cni": "KubeFlannelCNIConfig for Flannel, or nothing for another CNI",
  "cluster.proxy.disabled": "KubeProxyConfig.enabled",
  "cluster.coreDNS.disabled": "KubeCoreDNSConfig.enabled",
};

/** The guide to a setting's two forms: a legacy v1alpha1 key, or a document of its own. */
export const legacyKeysGuide = docLink(
  "guides/edit-the-machine-config.md#legacy-keys-and-documents",
);

/**
 * Reports settings that are written both as a legacy v1alpha1 key and as a separate document, and
 * documents that the node's Talos version does not support.
 */
export function findFormProblems(usages: readonly FileUsage[], talosVersion: string): string[] {
  const notDeleted = usages.filter(
    ({ path }, index) =>
      !usages
        .slice(index)
        .some((later) => later.isDeletion && `${path}.`.startsWith(`${later.path}.`)),
  );
  return notDeleted.flatMap((usage) => {
    const { name, form, file, path } = usage;
    if (form === "document") {
      if (defaultForm(name, talosVersion) === "document") return [];
      return (
        `${file}: ${path} needs Talos ${documentSince(name)}, but talosVersion is ` +
        `${talosVersion}. Use ${settingPaths[name].legacy[0]}, or upgrade Talos first`
      );
    }
    const document = notDeleted.find((other) => other.name === name && other.form === "document");
    return document ? describeConflict(usage, document) : [];
  });
}

function describeConflict({ name, file, path, value }: FileUsage, document: FileUsage): string {
  const keys = isMapping(value) ? Object.keys(value).map((key) => `${path}.${key}`) : [];
  const advice = (path in replacements || keys.length === 0 ? [path] : keys).map(
    (key) => `${key} with ${replacements[key] ?? settingPaths[name].document[0]}`,
  );
  return (
    `${file}: Talos refuses ${path} beside ${document.path} (${document.file}). Replace ` +
    `${advice.join(", and ")}. Or use only the legacy form of this setting: ${legacyKeysGuide}`
  );
}

/** Reports patches that change the hostname, role or port by which phoebe finds a node. */
export function findIdentityProblems(
  { hostname, role }: Pick<Node, "hostname" | "role">,
  patches: readonly PatchFile[],
): string[] {
  const check = (paths: string[], describe: (value: string) => string | false) => {
    const last = findLastValue(patches, paths);
    const problem = last && !isMapping(last.value) && describe(String(last.value));
    return problem ? [`${last.file}: ${problem}`] : [];
  };
  const fix = "is set in the stack file: remove it from the patch";

  return [
    ...check(
      ["machine.network.hostname", "HostnameConfig.hostname"],
      (name) =>
        shortName(name) !== hostname && `renames ${hostname} to ${name}. The hostname ${fix}`,
    ),
    ...check(
      ["machine.type"],
      (type) => type !== role && `makes ${hostname} a ${type}. The role ${fix}`,
    ),
    ...check(
      ["cluster.controlPlane.localAPIServerPort", "KubeAPIServerConfig.apiPort"],
      (port) =>
        Number(port) !== apiServerPort &&
        `moves the API server to port ${port}. phoebe connects to each API server at port ` +
          `${apiServerPort}. To give clients another port, set phoebe:endpoint to a load balancer`,
    ),
  ];
}

/** Returns the last value that the patches set at any of the dotted paths, and its file. */
function findLastValue(patches: readonly PatchFile[], paths: readonly string[]) {
  return patches
    .flatMap(({ file, documents }) =>
      documents.flatMap((document) =>
        paths.map((path) => ({ file, value: valueInDocument(document, path) })),
      ),
    )
    .findLast(({ value }) => value);
}

/** Returns a hostname as Kubernetes registers it: in lower case and without its domain. */
export const shortName = (hostname: string) => hostname.replace(/\..*/, "").toLowerCase();
