/** The Kubernetes images in a machine config. */

/** The paths of each component's image: its v1alpha1 key, then its Talos 1.14 document. */
export const kubernetesImagePaths = {
  "kube-apiserver": ["cluster.apiServer.image", "KubeAPIServerConfig.image"],
  "kube-controller-manager": [
    "cluster.controllerManager.image",
    "KubeControllerManagerConfig.image",
  ],
  "kube-scheduler": ["cluster.scheduler.image", "KubeSchedulerConfig.image"],
  "kube-proxy": ["cluster.proxy.image", "KubeProxyConfig.image"],
  kubelet: ["machine.kubelet.image", "KubeletConfig.image"],
};

/** Captures the version in an image's tag, without a suffix such as `-fat`. */
export const tagPattern = /:(v\d+\.\d+\.\d+(?:-(?:alpha|beta|rc)\.\d+)?)/;

/** Returns the Kubernetes version in an image's tag, if it has one. */
export const versionOfImage = (image = "") => tagPattern.exec(image)?.[1];
