/** The versions that phoebe chooses for a project, and where the tools' makers publish them. */
import type { Download } from "../clients/net/download.ts";

/**
 * The versions for which a project has no setting of its own. The guide links to this Talos, and a
 * new stack gets this Kubernetes if its Talos supports it.
 * Helm 4 is what Flux uses, so Flux takes over a release without a restart.
 */
export const defaultVersions = {
  // renovate: depName=siderolabs/talos
  talos: "v1.15.0",
  // renovate: depName=kubernetes/kubernetes
  kubernetes: "v1.37.3",
  // renovate: depName=pulumi/pulumi
  pulumi: "v3.280.0",
  // renovate: depName=helm/helm
  helm: "v4.3.0",
  // renovate: depName=getsops/sops
  sops: "v3.13.3",
};

/** The Kubernetes of a new stack whose Talos is too old for the default. */
export const previousKubernetes = "v1.36.3";

/** This computer's architecture, as Go names it. */
export const arch = process.arch === "x64" ? "amd64" : process.arch;

const os = process.platform;

/** Returns a file of a GitHub release, which has another file with the checksums. */
export function gitHubDownload(
  repository: string,
  version: string,
  file: string,
  checksums: string,
): Download {
  const release = `https://github.com/${repository}/releases/download/${version}`;
  return { url: `${release}/${file}`, checksumsUrl: `${release}/${checksums}` };
}

/** Returns talosctl for this computer. */
export const talosctlDownload = (version: string) =>
  gitHubDownload("siderolabs/talos", version, `talosctl-${os}-${arch}`, "sha256sum.txt");

/** Returns one of Kubernetes' programs, such as `kubectl`, for this computer. */
export function kubernetesDownload(program: string, version: string): Download {
  const url = `https://dl.k8s.io/${version}/bin/${os}/${arch}/${program}`;
  return { url, checksumsUrl: `${url}.sha256` };
}

/** Returns Helm's archive for this computer. */
export function helmDownload(version: string): Download {
  const url = `https://get.helm.sh/helm-${version}-${os}-${arch}.tar.gz`;
  return { url, checksumsUrl: `${url}.sha256sum` };
}

/** Returns SOPS for this computer. */
export const sopsDownload = (version: string) =>
  gitHubDownload(
    "getsops/sops",
    version,
    `sops-${version}.${os}.${arch}`,
    `sops-${version}.checksums.txt`,
  );
