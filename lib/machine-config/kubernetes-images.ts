/** The Kubernetes images in a machine config. */
import type { SettingName } from "./settings.ts";

/** The setting that holds each component's image. */
export const imageSettings = {
  "kube-apiserver": "apiServerImage",
  "kube-controller-manager": "controllerManagerImage",
  "kube-scheduler": "schedulerImage",
  "kube-proxy": "proxyImage",
  kubelet: "kubeletImage",
} as const satisfies Record<string, SettingName>;

/** Captures the version in an image's tag, without a suffix such as `-fat`. */
export const tagPattern = /:(v\d+\.\d+\.\d+(?:-(?:alpha|beta|rc)\.\d+)?)/;

/** Returns the Kubernetes version in an image's tag, if it has one. */
export const versionOfImage = (image = "") => tagPattern.exec(image)?.[1];
