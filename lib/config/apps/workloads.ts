/** Reads the pods that an object runs. */

import { isCniConfigPath } from "./cni.ts";
import { fieldAt, listAt, stringAt } from "./documents.ts";
import type { KubernetesObject } from "./types.ts";

const podSpecPaths = ["spec", "spec.template.spec", "spec.jobTemplate.spec.template.spec"];

/** Returns the spec of the pods that an object runs, or undefined if it is no workload. */
export const podSpecOf = (object: KubernetesObject): unknown =>
  podSpecPaths
    .map((path) => fieldAt(object, path))
    .find((spec) => listAt(spec, "containers").length > 0);

/** Returns the images of a workload's containers. */
export const imagesOf = (object: KubernetesObject): string[] =>
  ["initContainers", "containers"]
    .flatMap((key) => listAt(podSpecOf(object), key))
    .flatMap((container) => stringAt(container, "image") ?? []);

const installsCniPlugin = (object: KubernetesObject) =>
  object.kind === "DaemonSet" &&
  listAt(podSpecOf(object), "volumes").some((volume) =>
    isCniConfigPath(stringAt(volume, "hostPath.path")),
  );

/** Plugins that are known to need another one. They are recognized by their name or image. */
const addOnPlugins = /multus|whereabouts|sriov|spiderpool|cni-plugins|istio|linkerd|kuma|consul/;

/** Whether an object may provide the pod network. */
export const mayBeCni = (object: KubernetesObject) =>
  installsCniPlugin(object) &&
  !addOnPlugins.test([object.metadata.name, ...imagesOf(object)].join());
