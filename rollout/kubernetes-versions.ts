/** Kubernetes versions as machine configs state them, so that they are known without the API. */

import { valueAt } from "../config/immutable.ts";
import { documentsIn } from "../config/machine-config.ts";
import { isOlder } from "../config/versions.ts";

/** Where each image is: up to contract v1.13, and from v1.14 on. */
const imagePaths = {
  "kube-apiserver": ["cluster.apiServer.image", "KubeAPIServerConfig.image"],
  "kube-controller-manager": [
    "cluster.controllerManager.image",
    "KubeControllerManagerConfig.image",
  ],
  "kube-scheduler": ["cluster.scheduler.image", "KubeSchedulerConfig.image"],
  "kube-proxy": ["cluster.proxy.image", "KubeProxyConfig.image"],
  kubelet: ["machine.kubelet.image", "KubeletConfig.image"],
};

export type Component = keyof typeof imagePaths;

export const staticPodComponents = [
  "kube-apiserver",
  "kube-controller-manager",
  "kube-scheduler",
] as const;

export const isKubernetesImagePath = (path: string) =>
  Object.values(imagePaths).flat().includes(path);

const tagPattern = /:(v\d+\.\d+\.\d+(?:-(?:alpha|beta|rc)\.\d+)?)/;

export const versionOfImage = (image = "") => tagPattern.exec(image)?.[1];

const imageIn = (config: string, component: Component) =>
  valueAt(documentsIn(config), imagePaths[component]) as string | undefined;

export const versionIn = (config: string, component: Component) =>
  versionOfImage(imageIn(config, component));

/** The distinct versions of the static pods in these configs, oldest first. */
export function controlPlaneVersionsIn(configs: readonly string[]): string[] {
  return sortVersions(
    configs.flatMap((config) =>
      staticPodComponents.flatMap((component) => versionIn(config, component) ?? []),
    ),
  );
}

export const sortVersions = (versions: readonly string[]) =>
  [...new Set(versions)].sort((a, b) => (isOlder(a, b) ? -1 : 1));

/**
 * The declared config with the Kubernetes versions that run now. A repair comes before the
 * upgrade, and must not upgrade anything by itself.
 *
 * @param active - The node's config; empty for a machine that has none.
 * @param fallback - The version of components that `active` does not name.
 */
export function keepKubernetesVersions(declared: string, active: string, fallback: string): string {
  return (Object.keys(imagePaths) as Component[]).reduce((config, component) => {
    const image = imageIn(declared, component);
    const version = versionIn(active, component) ?? fallback;
    if (!image || versionOfImage(image) === version) return config;
    // A digest would override the tag.
    return config.replaceAll(image, image.replace(tagPattern, `:${version}`).replace(/@.*/, ""));
  }, declared);
}
