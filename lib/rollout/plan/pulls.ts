/** Lists the images that each node needs for a run, which the `preflight` step pulls. */

import type { Image } from "../../clients/talos/api.ts";
import { deploysKubeProxy } from "../../machine-config/addons.ts";
import { repositoryOf } from "../../machine-config/kubernetes-images.ts";
import { imageIn, staticPodComponents } from "../../machine-config/kubernetes-versions.ts";
import { factAbout, isWithin } from "../../machine-config/lookup.ts";
import { changesBetween, documentsIn } from "../../machine-config/parse.ts";
import { readSetting } from "../../machine-config/read.ts";
import { isControlPlane, type NodeSpec } from "../model/declared.ts";
import type { NodePulls, PlannedKubernetesUpgrade, PlannedPull } from "../model/plan.ts";
import {
  type ConfiguredNode,
  isObservedBroken,
  mayHaveJoined,
  type Observed,
} from "../observe/observe.ts";
import type { RunningNode } from "../observe/running.ts";
import type { PlannedNode } from "./node.ts";

/**
 * Lists the images that each configured node does not run yet. The images for a repair are left
 * out, because repairs come before the `preflight` step.
 *
 * @param planned - The nodes that are not paused.
 * @param members - The running control plane nodes.
 */
export function planPulls(
  planned: readonly PlannedNode[],
  observed: Observed,
  members: readonly RunningNode[],
  upgrade: PlannedKubernetesUpgrade | undefined,
): NodePulls[] {
  const proxyConfig = members.find(({ observedNode }) =>
    deploysKubeProxy(documentsIn(observedNode.active)),
  )?.observedNode.active;
  const proxy = upgrade && proxyConfig && retag(imageIn(proxyConfig, "kube-proxy"), upgrade.to);

  return planned.flatMap(({ node, tasks }) => {
    const machine = observed.nodes.get(node.hostname);
    if (machine?.state !== "configured" || machine.details?.installation) return [];
    const repaired =
      tasks.findLast(({ action }) => action.phase === "repair")?.config ?? machine.active;
    const final = tasks.at(-1)?.config ?? repaired;
    const isUpgraded = tasks.some(
      ({ action }) => action.type === "upgrade" && action.phase !== "repair",
    );
    // `talosctl upgrade-k8s` keeps the running repositories, even if the config changes them later.
    const components = upgrade && isControlPlane(node) ? staticPodComponents : [];
    const running = imagesIn(node, repaired).map(({ reference }) => reference);

    const beforeConfig = [
      ...inNamespace("system", [isUpgraded && node.installerImage]),
      ...inNamespace("cri", [
        ...components.map((name) => upgrade && retag(imageIn(repaired, name), upgrade.to)),
        proxy,
      ]),
    ];
    const withConfig = imagesIn(node, final).filter(
      ({ reference }) => !beforeConfig.some((image) => image.reference === reference),
    );
    const mayEnablePulls = changesPullSettings(repaired, final);
    const planned = (image: Image, ifEnabled: PlannedPull["onFailure"]): PlannedPull => {
      if (!isFailureConclusive(machine, final, image)) return { ...image, onFailure: "warn" };
      return { ...image, onFailure: mayEnablePulls ? ifEnabled : "stop" };
    };
    const images = [
      ...beforeConfig.map((image) => planned(image, "config-first")),
      ...withConfig.map((image) => planned(image, "warn")),
    ].filter(({ reference }) => !running.includes(reference));
    return images.length > 0 ? [{ hostname: node.hostname, address: node.address, images }] : [];
  });
}

const retag = (image: string | undefined, tag: string) => image && `${repositoryOf(image)}:${tag}`;

const inNamespace = (namespace: Image["namespace"], references: readonly unknown[]): Image[] =>
  references.flatMap((reference) =>
    typeof reference === "string" && reference !== "" ? [{ reference, namespace }] : [],
  );

/** The images that a config names for the node's own services and static pods. */
function imagesIn(node: NodeSpec, config: string): Image[] {
  const kubelet = inNamespace("system", [imageIn(config, "kubelet")]);
  if (!isControlPlane(node)) return kubelet;
  return [
    ...kubelet,
    ...inNamespace("system", [readSetting(documentsIn(config), "etcdImage")]),
    ...inNamespace(
      "cri",
      staticPodComponents.map((name) => imageIn(config, name)),
    ),
  ];
}

const pullSettings = [
  "registries",
  "imageCache",
  "imageSources",
  "hostDns",
  "time",
  // These may hold a proxy, a CA or containerd's own configuration.
  "environment",
  "files",
] as const;

const changesPullSettings = (before: string, after: string) =>
  changesBetween(before, after).some(
    ({ path }) =>
      factAbout(path, "topic") === "network" || pullSettings.some((name) => isWithin(path, name)),
  );

/** Whether a pull that fails now would also fail later, as long as the node's config stays. */
function isFailureConclusive(machine: ConfiguredNode, final: string, image: Image): boolean {
  // This run may be what gives the node a working container runtime.
  if (!mayHaveJoined(machine) || isObservedBroken(machine)) return false;
  // The kubelet pulls a pod's image with credentials that Talos's own pull does not have.
  const hasProviders = readSetting(documentsIn(final), "credentialProviders") !== undefined;
  return !hasProviders || image.namespace !== "cri";
}
